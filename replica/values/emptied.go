package values

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// Servers that have restarted hold only what was written since. To list these keys is much cheaper than to probe for all
// others. A record is on a server only if it was stored before the listing, was queued when that began, or was sent later.
// So the record of any other key is missing.

const (
	// Servers count as emptied if they hold at most 1/emptiedShare of the items. Fewer than leastEmptied items are probed
	// sooner than a server walks its hash table.
	emptiedShare = 8
	leastEmptied = 4 * probeBatch
	// listPatience is how long the listing may take, as a server makes only one at a time.
	listPatience = 2 * time.Second
	// hotPatience is for how long the values of the hot cache wait for room in the queue.
	hotPatience = 5 * time.Second
)

// keyFilter is a set of keys that may also claim to have others. Its methods may be called concurrently.
type keyFilter []atomic.Uint64

// newKeyFilter returns a keyFilter with a bit for each of so many keys.
func newKeyFilter(keys int64) keyFilter { return make(keyFilter, keys/64+1) }

func (f keyFilter) word(h attune.KeyHash) *atomic.Uint64 { return &f[h[1]/64%uint64(len(f))] }
func (f keyFilter) add(h attune.KeyHash)                 { f.word(h).Or(1 << (h[1] % 64)) }
func (f keyFilter) mayHave(h attune.KeyHash) bool        { return f.word(h).Load()&(1<<(h[1]%64)) != 0 }

// noteSending is called before the record of a key is sent.
func (a *auditor) noteSending(h attune.KeyHash) {
	if stored := a.stored.Load(); stored != nil {
		stored.add(h)
	}
}

// auditEmptied notes the records that emptied servers cannot have. It leaves all others to the probes.
func (a *auditor) auditEmptied(ctx context.Context) {
	st := a.st
	if !st.isEmptied(ctx) {
		return
	}
	stored := newKeyFilter(st.index.Items())
	a.stored.Store(&stored)
	defer a.stored.Store(nil)
	if st.listInto(ctx, stored) != nil {
		return
	}
	patience, cancel := context.WithTimeout(ctx, hotPatience)
	defer cancel()
	for p := new(index.Pass); p.Continue() && ctx.Err() == nil && st.isOnlyWriter(); {
		queued := false
		n := st.index.Walk(p, index.WalkChunk, func(s *index.Segment, e *index.Entry, i uint32) {
			if i >= keysAhead {
				st.PrefetchKey(s.At(i - keysAhead))
			}
			// The queue is read first, as a key enters the filter before it leaves the queue.
			if !hasHandle(e) || st.queue.Version(e.Hash()) != 0 || stored.mayHave(e.Hash()) {
				return
			}
			rec := Content{Key: attune.Key{Text: st.Key(e), Hash: e.Hash()}, Stored: s.StoredOf(e), Size: e.Size()}
			if !st.noteMissing(s, e, i, rec) {
				queued = true
			}
		})
		st.index.NoteWork(int64(n))
		if queued {
			st.queue.AwaitShort(patience)
		}
	}
}

func (st *servers) isEmptied(ctx context.Context) bool {
	if st.index.Items() < leastEmptied || !st.isOnlyWriter() {
		return false
	}
	held, err := st.fleet.Items(ctx)
	return err == nil && held <= st.index.Items()/emptiedShare
}

// isOnlyWriter reports whether all records have come through the queue of this replica, to the current list of servers.
func (st *servers) isOnlyWriter() bool { return !st.cleaner.shared() && !st.fleet.Measured().Moving }

// listInto adds the keys of the queue and of the servers to a filter.
func (st *servers) listInto(ctx context.Context, keys keyFilter) error {
	add := func(text []byte) bool {
		keys.add(st.Hash(text))
		return true
	}
	st.eachQueued(false, add)
	ctx, cancel := context.WithTimeout(ctx, listPatience)
	defer cancel()
	return st.fleet.Keys(ctx, add)
}
