package values

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/replica/index"
)

const (
	// MaxListed is the largest number of hashes that [Missing.List] returns for a small index. For a large one it returns those of up to
	// one in listedPart items, as a peer must otherwise list all keys. No release accepts many more than maxRequested in a request.
	MaxListed    = 4096
	listedPart   = 16
	maxRequested = 64 << 10
	// maxNamed bounds the keys that wait to be requested by name. Peers must list further ones.
	maxNamed = 1 << 20
	// removalBatch is about how many items [Missing.Items] yields at a time.
	removalBatch = 256
)

// ErrListingDue ends a round of the search that has left items without keys. The next round or an audit finds these.
var ErrListingDue = errors.New("the servers must list their keys first")

// presence is what an entry tells of its value.
type presence int

const (
	present presence = iota // or not needed
	absent
	unknown // only a listing of the backend can tell
)

// Missing is a replica's record of the values that its index names and its store does not have. An entry may arrive
// without its value, from a reconciliation or as a touch that has overtaken its set, and a backend may drop a record.
//
// Each store marks such items in their entries, so the record takes no memory for them. A count tells the search that
// there are new ones. The methods may be called concurrently.
type Missing struct {
	store *common
	count atomic.Int64 // see Count
	// named has those keys whose texts are known and that are not counted. They are requested by name, as a peer
	// over a disk would otherwise list all its keys.
	named index.KeySet

	settled  atomic.Int64 // the count when the last complete round of the search began
	searched atomic.Bool  // a round was complete, or several have failed
	hurry    atomic.Bool  // a server was reset
	wakeup   chan struct{}
	blocked  atomic.Pointer[error] // why the last round has failed

	wantsHorizon atomic.Bool // see TakeWantsHorizon
}

// TakeWantsHorizon reports whether a value was restored to shared servers since the last call. If the record of a lost
// write is in its way, that succeeds only after the horizon of tombstone collection has passed that write.
func (m *Missing) TakeWantsHorizon() bool { return m.wantsHorizon.Swap(false) }

// Outlook says how far the record can be trusted at present.
type Outlook struct {
	// Partial means that the record has only the items that have arrived without their values. Others, such as those in
	// damaged files, are found by checking all keys.
	Partial   bool
	Damages   int64 // how often the backend has dropped damaged data, whose values the record lacks
	Unrenewed int64 // how many renewals of TTLs were dropped, so that records may expire before their items

	// Audited means that any value may go missing and return at any time, and that audits find out which.
	Audited  bool
	AuditDue bool  // an audit or a recheck will find missing values
	Auditing bool  // an audit is running that has found missing values, or is likely to
	Down     error // why a server does not respond
	Failing  error // why requests keep failing, even if all servers respond
	Crowded  bool  // each value that is fetched displaces another
	TooMany  bool  // the initial index names far more items than the backend can hold
	Arrivals int64 // how many items have come without their keys since Open
}

func (m *Missing) init(store *common) {
	m.store, m.named.Limit, m.wakeup = store, maxNamed, make(chan struct{}, 1)
	m.SetBlocked(nil)
}

// Outlook returns the present Outlook.
func (m *Missing) Outlook() Outlook { return m.store.self.outlook() }

// Add counts items whose values the search must look for.
func (m *Missing) Add(items int64) { m.count.Add(items) }

// Count returns how many items were added since Open.
func (m *Missing) Count() int64 { return m.count.Load() }

// addNamed adds an item that is fetched by its key, if possible.
func (m *Missing) addNamed(key attune.Key) {
	if !m.named.Add(key) {
		m.Add(1)
	}
}

// TakeNamed returns the keys whose values are to be requested by name, and forgets them.
func (m *Missing) TakeNamed() []attune.Key {
	keys, x := m.named.TakeAll(), m.store.index
	for _, key := range keys {
		if x.PrefixFloor(key.Text) != 0 { // the value of a flushed item is not fetched
			x.Rules.Unlisted.Add(key)
		}
	}
	return keys
}

// Retry hands a key back for the next call of TakeNamed.
func (m *Missing) Retry(key attune.Key) { m.named.Add(key) }

func (m *Missing) presence(e *index.Entry) presence {
	if p := m.store.self.presence(e); p != present && m.store.self.needsRecord(e) {
		return p
	}
	return present
}

// Has reports whether the value of a key is missing, or may be.
func (m *Missing) Has(h attune.KeyHash) bool {
	return m.holds(h, func(e *index.Entry) bool { return m.presence(e) != present })
}

// Matters reports whether the backend should still have the value of a key.
func (m *Missing) Matters(h attune.KeyHash) bool {
	return m.holds(h, func(e *index.Entry) bool {
		mayHaveExpired := m.store.self.Forgets() && m.store.index.MayHaveOutlived(e)
		return m.store.self.needsRecord(e) && !mayHaveExpired
	})
}

// holds reports whether a key has an entry that meets a condition.
func (m *Missing) holds(h attune.KeyHash, condition func(*index.Entry) bool) bool {
	s := m.store.index.Segment(h)
	s.Lock()
	defer s.Unlock()
	e, _ := s.Find(h)
	return e != nil && condition(e)
}

// List returns the number of keys for which Has is true, and their hashes if they are few: see [MaxListed]. It scans
// the whole index.
func (m *Missing) List() (n int, hashes []attune.KeyHash) {
	most := min(max(m.store.index.Len()/listedPart, MaxListed), maxRequested)
	note := func(_ *index.Segment, e *index.Entry, _ uint32) {
		if m.presence(e) == present {
			return
		}
		n++
		if n <= most {
			hashes = append(hashes, e.Hash())
		}
	}
	for x, p := m.store.index, new(index.Pass); p.Continue(); {
		x.NoteWork(int64(x.Walk(p, index.WalkChunk, note)))
	}
	if n > most {
		return n, nil
	}
	return n, hashes
}

// Share counts the values that are known to be missing, and the others with their bytes. It scans the whole index.
func (m *Missing) Share() (missing, others, otherBytes int64) {
	m.store.index.WalkAll(func(_ *index.Segment, e *index.Entry, _ uint32) {
		if m.presence(e) == absent {
			missing++
		} else if !e.Bare() {
			others++
			otherBytes += int64(e.KeyLen() + e.Size())
		}
	})
	return missing, others, otherBytes
}

// Among returns those keys whose values are missing. It asks the backend where the record may not know. Nothing counts
// as read. Errors: the backend's, the cause of ctx.
func (m *Missing) Among(ctx context.Context, keys []attune.Key) (missing []attune.Key, err error) {
	recs, err := m.store.self.missingAmong(ctx, m.store.expected(keys))
	missing = make([]attune.Key, 0, len(recs))
	for _, rec := range recs {
		missing = append(missing, rec.Key)
	}
	return missing, err
}

// Items yields the removals and the values of the selected live items whose values are missing, in batches.
func (m *Missing) Items(ctx context.Context, selected func(*index.Entry) bool) iter.Seq2[[]attune.Change, []ID] {
	return func(yield func([]attune.Change, []ID) bool) {
		var removals []attune.Change
		var values []ID
		now := m.store.index.Now()
		collect := func(s *index.Segment, e *index.Entry, _ uint32) {
			if m.presence(e) == absent && !m.store.index.IsDead(e, now) && selected(e) {
				removals = append(removals, index.Removal(e.Hash(), e.Version()))
				values = append(values, ID{e.Hash(), s.StoredOf(e)})
			}
		}
		for p := new(index.Pass); p.Continue() && ctx.Err() == nil; {
			m.store.index.Walk(p, index.WalkChunk, collect)
			if len(removals) >= removalBatch || (len(removals) > 0 && p.Done()) {
				if !yield(removals, values) {
					return
				}
				removals, values = nil, nil
			}
		}
	}
}

// audited starts a round of the search after an audit or a recheck.
func (m *Missing) audited(reset bool) {
	if reset {
		m.hurry.Store(true)
	}
	sleep.Wake(m.wakeup)
}

// Wait returns after an audit, a pause, or the end of ctx. hurry reports that a server was reset since the last call.
func (m *Missing) Wait(ctx context.Context, pause time.Duration) (hurry bool) {
	select {
	case <-m.wakeup:
	case <-time.After(pause):
	case <-ctx.Done():
	}
	return m.hurry.Swap(false)
}

// AwaitAudit returns once the record has what cache servers have dropped in a restart or a flush. Errors: why a server
// does not respond, the cause of ctx.
func (m *Missing) AwaitAudit(ctx context.Context) error {
	for {
		if o := m.Outlook(); !o.AuditDue || o.Down != nil {
			return o.Down
		}
		sleep.For(ctx, pollEvery)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// Conclude returns the result of a round of the search, given the Outlook at its beginning, and its first failure or nil.
// It may add [ErrListingDue] or [ErrUnlisted].
func (m *Missing) Conclude(began Outlook, failed error) error {
	return m.store.self.conclude(began, failed)
}

// Settle notes that the search has dealt with the items up to a Count. Only the search calls it.
func (m *Missing) Settle(count int64) { m.settled.Store(max(count, m.settled.Load())) }

// Settled reports whether the search has dealt with the items up to a Count.
func (m *Missing) Settled(count int64) bool { return m.settled.Load() >= count }

// SetSearched notes that the search has dealt with the initial index, or has failed to for long.
func (m *Missing) SetSearched() { m.searched.Store(true) }

// SetBlocked records why the search makes no progress, or nil.
func (m *Missing) SetBlocked(why error) { m.blocked.Store(&why) }

// Completeness reports whether the store has all values that can be had, as far as the replica knows. blocked may say
// why that does not change; it may wrap [ErrUnlisted].
func (m *Missing) Completeness() (complete bool, blocked error) {
	o := m.Outlook()
	return o.Down == nil && !o.AuditDue && m.Settled(m.Count()), cmp.Or(o.Down, o.Failing, *m.blocked.Load())
}
