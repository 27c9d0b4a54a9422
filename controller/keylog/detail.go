package keylog

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/protocol"
)

// maxPrefixes bounds the number of prefixes that are counted. Further prefixes are ignored.
const maxPrefixes = 4096

// detail has the counters of `stats detail`.
type detail struct {
	delimiter byte

	mu       sync.Mutex
	prefixes map[countedPrefix]*prefixCounts // guarded by mu
}

// countedPrefix is a prefix as the clients of a namespace, or of none, see it.
type countedPrefix struct {
	in   namespace.Prefix
	text string // without the delimiter
}

type prefixCounts struct{ gets, hits, sets, deletes uint64 }

// count counts a get, a storage command or a delete, whatever its outcome, if its key has the delimiter.
func (d *detail) count(r *protocol.Request, res *attune.Result) {
	var add prefixCounts
	switch {
	case stores(r):
		add.sets = 1
	case r.Op.Verb == attune.Delete:
		add.deletes = 1
	case r.Op.Verb == attune.Get && found(res):
		add.gets, add.hits = 1, 1
	case r.Op.Verb == attune.Get:
		add.gets = 1
	default:
		return
	}
	key, n := r.Op.Key.Text, r.NamespaceLen()
	d.add(nil, key, add)
	if n > 0 {
		d.add(key[:n], key[n:], add)
	}
}

// add adds to the counters that the clients of the namespace in see for a key.
func (d *detail) add(in, key []byte, add prefixCounts) {
	prefix, _, found := bytes.Cut(key, []byte{d.delimiter})
	if !found {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.prefixes[countedPrefix{namespace.Prefix(in), string(prefix)}]
	if c == nil {
		if len(d.prefixes) == maxPrefixes {
			return
		}
		if d.prefixes == nil {
			d.prefixes = make(map[countedPrefix]*prefixCounts)
		}
		c = new(prefixCounts)
		d.prefixes[countedPrefix{namespace.Prefix(in), string(prefix)}] = c
	}
	c.gets += add.gets
	c.hits += add.hits
	c.sets += add.sets
	c.deletes += add.deletes
}

// Count turns counting by prefix on or off. The counters keep their values.
func (l *Log) Count(on bool) {
	l.counting.Store(on)
	l.o.Changed()
}

// Counting reports whether commands are counted by prefix, and returns the byte that ends a prefix.
func (l *Log) Counting() (on bool, delimiter byte) { return l.counting.Load(), l.detail.delimiter }

// ResetCounts drops the counters of all prefixes.
func (l *Log) ResetCounts() {
	l.detail.mu.Lock()
	defer l.detail.mu.Unlock()
	l.detail.prefixes = nil
}

// Dump returns the sorted PREFIX lines of `stats detail dump` for a client of the namespace in. It includes a prefix
// only if maySee accepts its stored form followed by the delimiter.
func (l *Log) Dump(in namespace.Prefix, maySee func(key []byte) bool) (lines []byte) {
	d := &l.detail
	// Only the binary protocol and base64 allow bytes that would break a line.
	inLine := func(c byte) bool { return c > ' ' && c != 0x7f }
	d.mu.Lock()
	defer d.mu.Unlock()
	var visible []countedPrefix
	for p := range d.prefixes {
		if p.in == in && maySee(append([]byte(string(in)+p.text), d.delimiter)) {
			visible = append(visible, p)
		}
	}
	slices.SortFunc(visible, func(a, b countedPrefix) int { return strings.Compare(a.text, b.text) })
	for _, p := range visible {
		c := d.prefixes[p]
		lines = appendEscaped(append(lines, "PREFIX "...), []byte(p.text), inLine)
		lines = fmt.Appendf(lines, " get %d hit %d set %d del %d\r\n", c.gets, c.hits, c.sets, c.deletes)
	}
	return lines
}
