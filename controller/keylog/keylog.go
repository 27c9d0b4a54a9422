package keylog

import (
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/replica/policy"
)

// Options connect a [Log] to its controller.
type Options struct {
	// Delimiter is the byte that ends a prefix. If it is set, counting begins at once. Empty means a colon.
	Delimiter string
	Evictions *policy.Tap           // delivers the evictions of all local replicas
	Internal  func(key []byte) bool // reports whether an item belongs to the controllers themselves
	Account   *budget.Account       // the account that the watchers' buffers are charged to
	// Changed is called after the result of Active may have changed.
	Changed func()
}

// Log has the watchers and the counters of one controller. Its methods may be called concurrently.
type Log struct {
	o        Options
	counting atomic.Bool
	detail   detail
	watched  atomic.Uint32 // the protocol.Streams of all watchers

	// mu guards the fields below, and the buffers of the watchers. It is locked while locks of replicas are held.
	mu       sync.Mutex
	watchers []*watcher
	lines    uint64 // number of lines published so far
	line     []byte // buffer in which publish formats a line
}

// New returns a log without watchers.
func New(o Options) *Log {
	l := &Log{o: o, detail: detail{delimiter: ':'}}
	if o.Delimiter != "" {
		l.detail.delimiter = o.Delimiter[0]
		l.counting.Store(true)
	}
	return l
}

// Active reports whether sessions have to call Command. l may be nil.
func (l *Log) Active() bool { return l != nil && (l.counting.Load() || l.watched.Load() != 0) }

// Command logs and counts an op. res may be nil if the op was rejected for its size. connection is the client's id in
// `stats conns`, and now is the time of the result, in unix milliseconds.
func (l *Log) Command(r *protocol.Request, res *attune.Result, connection uint64, now int64) {
	if r.TooLarge {
		res = &attune.Result{Status: attune.TooLarge}
	}
	if r.Op.Verb == attune.Flush || res.Status == attune.Failed || len(r.Op.Key.Text) == 0 {
		return
	}
	if l.counting.Load() && !r.Meta() {
		l.detail.count(r, res)
	}
	if stores(r) {
		l.publish(protocol.Mutations, r.Op.Key.Text, func(b []byte) []byte { return appendStore(b, r, res, connection, now) })
	} else {
		l.publish(protocol.Fetchers, r.Op.Key.Text, func(b []byte) []byte { return appendGet(b, r, res, connection) })
	}
}

var storeNames = map[attune.Verb]string{
	attune.Set: "set", attune.Add: "add", attune.Replace: "replace", attune.Append: "append", attune.Prepend: "prepend",
}

// stores reports whether r is a storage command.
func stores(r *protocol.Request) bool { return r.TooLarge || storeNames[r.Op.Verb] != "" }

// found reports whether a command other than a storage command has found an item.
func found(res *attune.Result) bool {
	return res.Status != attune.Miss && res.Status != attune.NotFound && !res.Absent
}
