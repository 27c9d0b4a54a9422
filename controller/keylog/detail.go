package keylog

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/protocol"
)

// maxPrefixes bounds the number of prefixes that are counted. Further prefixes are ignored.
const maxPrefixes = 4096

// detail has the counters of `stats detail`.
type detail struct {
	delimiter byte

	mu       sync.Mutex
	prefixes map[string]*prefixCounts // guarded by mu; the keys do not include the delimiter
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
	end := bytes.IndexByte(r.Op.Key.Text, d.delimiter)
	if end < 0 {
		return
	}
	prefix := r.Op.Key.Text[:end]
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.prefixes[string(prefix)]
	if c == nil {
		if len(d.prefixes) == maxPrefixes {
			return
		}
		if d.prefixes == nil {
			d.prefixes = make(map[string]*prefixCounts)
		}
		c = new(prefixCounts)
		d.prefixes[string(prefix)] = c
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

// Dump returns the sorted PREFIX lines of `stats detail dump`. It includes a prefix only if maySee accepts the prefix
// followed by the delimiter.
func (l *Log) Dump(maySee func(key []byte) bool) (lines []byte) {
	d := &l.detail
	// Only the binary protocol and base64 allow bytes that would break a line.
	inLine := func(c byte) bool { return c > ' ' && c != 0x7f }
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, prefix := range slices.Sorted(maps.Keys(d.prefixes)) {
		if c := d.prefixes[prefix]; maySee(append([]byte(prefix), d.delimiter)) {
			lines = appendEscaped(append(lines, "PREFIX "...), []byte(prefix), inLine)
			lines = fmt.Appendf(lines, " get %d hit %d set %d del %d\r\n", c.gets, c.hits, c.sets, c.deletes)
		}
	}
	return lines
}
