package replica

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// Verb is the kind of a change, as a replica sees it: an incr appears as a set of the new value.
type Verb string

// Verbs of a [Watch].
const (
	VerbSet    Verb = "set"
	VerbTouch  Verb = "touch" // anything that leaves the bytes as they are
	VerbDelete Verb = "delete"
	VerbEvict  Verb = "evict"  // for capacity, or because its bytes are lost
	VerbExpire Verb = "expire" // sent when the item is removed, some time after it expired
	VerbFlush  Verb = "flush"  // every item up to Version whose key begins with Key
)

// Event is a change that took effect on this replica.
type Event struct {
	From    *Replica
	Verb    Verb
	Key     string // empty where only the hash is known: see [NewWatch]
	Hash    attune.KeyHash
	Version attune.Version // of the change; of the evicted or expired item
	Stored  attune.Version // with VerbSet and VerbTouch: the version that wrote the value
	Size    int            // of the value, in bytes
	Expires int64          // unix milliseconds; 0 is never
	Time    int64          // when it took effect here, unix milliseconds
	Lost    uint64         // number of events lost just before this one
}

// Watch receives all events from NewWatch to Close, as long as it reads them in time.
type Watch struct {
	rs     []*Replica
	prefix string
	events chan Event
	lost   atomic.Uint64
}

// NewWatch subscribes to all changes in rs of keys that begin with prefix, and to flushes. Up to capacity events
// are buffered for a slow reader; more are dropped and counted.
//
// Evictions and expiries know only the hash of a key. Its text is known if the bytes are in this
// process; else the event is sent only if prefix is empty, without the key. An index that is
// received from a peer ([transfer.Transfer.Swap]) counts as one lost event, and so does the flush of a prefix
// that is received by reconciliation, which knows only its hash.
func NewWatch(prefix string, capacity int, rs ...*Replica) *Watch {
	w := &Watch{rs: rs, prefix: prefix, events: make(chan Event, capacity)}
	for _, r := range rs {
		r.watchers.update(func(all []*Watch) []*Watch { return append(all, w) })
	}
	return w
}

// Events returns the channel, which is never closed.
func (w *Watch) Events() <-chan Event { return w.events }

// Lost returns and resets the count of drops that no event has reported.
func (w *Watch) Lost() uint64 { return w.lost.Swap(0) }

// Close unsubscribes. An event may still arrive.
func (w *Watch) Close() {
	for _, r := range w.rs {
		r.watchers.update(func(all []*Watch) []*Watch {
			return slices.DeleteFunc(all, func(x *Watch) bool { return x == w })
		})
	}
}

// watchers holds the watches of a replica.
type watchers struct {
	mu   sync.Mutex               // held while list is replaced
	list atomic.Pointer[[]*Watch] // nil if there are none; replaced, never modified

	observer Observer // nil except in simulations
}

// active reports whether there is a watch. Without one, no event is built.
func (ws *watchers) active() bool { return ws.list.Load() != nil }

func (ws *watchers) all() []*Watch {
	if list := ws.list.Load(); list != nil {
		return *list
	}
	return nil
}

// update replaces the list by the result of change, which gets a copy.
func (ws *watchers) update(change func(all []*Watch) []*Watch) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if all := change(slices.Clone(ws.all())); len(all) > 0 {
		ws.list.Store(&all)
	} else {
		ws.list.Store(nil)
	}
}

// send sends an event to the watches of its key, without blocking.
func (ws *watchers) send(ev Event) {
	if ws.observer != nil {
		ws.observer.Changed(ev)
	}
	for _, w := range ws.all() {
		if !strings.HasPrefix(ev.Key, w.prefix) && (ev.Verb != VerbFlush || !strings.HasPrefix(w.prefix, ev.Key)) {
			continue
		}
		ev.Lost = w.lost.Swap(0)
		select {
		case w.events <- ev:
		default:
			w.lost.Add(ev.Lost + 1)
		}
	}
}

// lose counts one lost event in every watch.
func (ws *watchers) lose() {
	for _, w := range ws.all() {
		w.lost.Add(1)
	}
}

// notify sends an event that takes effect now.
func (r *Replica) notify(ev Event) {
	ev.From, ev.Time = r, int64(r.Index.Now())+index.Epoch
	r.watchers.send(ev)
}

// notifyChange reports c, which is about to take effect over e, or over no entry if e is nil.
func (r *Replica) notifyChange(s *index.Segment, c *attune.Change, e *index.Entry) {
	there := e != nil && !e.Bare() && e.Version() > r.Index.Floor()
	if there && c.Item.Deleted && r.Index.Rules.Hides(s, e, c.Key.Text) {
		return // the event of the flush has covered this item
	}
	ev := Event{
		Verb: VerbTouch, Key: string(c.Key.Text), Hash: c.Key.Hash, Version: c.Item.Version,
		Stored: c.Item.Stored, Size: c.Item.Size, Expires: c.Item.Expires,
	}
	switch {
	case c.Item.Deleted && (c.Key.Text == nil || index.Evicts(c)):
		if there {
			r.notifyRemoval(e)
		}
		return
	case c.Item.Deleted:
		ev.Verb = VerbDelete
	case !there || s.StoredOf(e) != c.Item.Stored:
		ev.Verb = VerbSet
	}
	if ev.Key == "" && e != nil {
		text := r.Values.Key(e)
		ev.Key = string(text)
	}
	r.notify(ev)
}

// notifyRule sends the event of the flush of a prefix.
func (r *Replica) notifyRule(c *attune.Change) {
	prefix := index.PrefixOf(c.Key)
	if len(prefix) == 0 {
		r.watchers.lose()
		return
	}
	r.notify(Event{Verb: VerbFlush, Key: string(prefix), Version: c.Item.Version})
}

// notifyRemoval sends the event of an eviction or expiry of e's item. A flushed item gets none, as the flush had
// its own event.
func (r *Replica) notifyRemoval(e *index.Entry) {
	if e.Version() <= r.Index.Floor() {
		return
	}
	text := r.Values.Key(e)
	ev := Event{
		Verb: VerbEvict, Key: string(text), Hash: e.Hash(), Version: e.Version(),
		Size: e.Size(),
	}
	if x := e.Expires(); x != 0 {
		ev.Expires = int64(x) + index.Epoch
	}
	if r.Index.Expired(e, r.Index.Now()) {
		ev.Verb = VerbExpire
	}
	r.notify(ev)
}
