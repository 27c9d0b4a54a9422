package replica

import (
	"context"
	"errors"
	"math"
	"math/bits"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// A backend keeps bytes longer than an item lives, by an eighth of its time to live
	// at least, and half of it at most: but by minGrace at least, and no more than two
	// maxGrace, in powers of two of milliseconds: 1 s, and twice 35 minutes.
	graceShare = 8
	minGrace   = 10
	maxGrace   = 21
	// orphanKeep is how long a backend keeps bytes that the index does not name when
	// they are sent.
	orphanKeep = time.Second
	// renewQueue is how many renewals may wait, and renewBatch how many go together,
	// at most renewPace after they were asked for; after a failure they are tried again
	// every renewRetry.
	renewQueue = 1 << 17
	renewBatch = 512
	renewPace  = 50 * time.Millisecond
	renewRetry = time.Second
	// usedTurn is the time, in powers of two of milliseconds, in which an item that is
	// read from the hot cache counts as used in the backend once: about a minute.
	usedTurn = 16
)

// keeping is the state for a backend whose records expire, a [kvadapter.Keeper]: without expiry,
// the bytes of expired items would evict those of live ones there. Records are sent with a TTL
// derived from the index, which is renewed when an item's expiry is extended without new bytes.
type keeping struct {
	keeper kvadapter.Keeper // nil if the backend is none

	cleanup

	mu      sync.Mutex // taken under the lock of a segment
	waiting map[attune.KeyHash][]byte
	wakeup  chan struct{} // capacity 1: renewals are waiting
}

func (k *keeping) init(b kvadapter.Backend) {
	if k.keeper, _ = b.(kvadapter.Keeper); k.keeper != nil {
		k.waiting = make(map[attune.KeyHash][]byte)
		k.wakeup = make(chan struct{}, 1)
		k.cleanup.init()
	}
}

// forever means no expiry.
const forever = math.MaxUint64

// keptUntil is the time until which a backend is to keep e's bytes at least. It is later than the
// expiry, so that a renewal may be late, as when the backend is unreachable for a while. And it
// moves in steps, so that an item which is touched all the time is renewed once in a while.
//
// It follows from the entry alone, so the TTL last sent need not be stored.
func (e *entry) keptUntil() uint64 {
	x := e.expires()
	if x == 0 {
		return forever
	}
	ttl := x - min(x, uint64(e.version)>>timeShift)
	grace := uint64(1) << min(max(bits.Len64(ttl/graceShare), minGrace), maxGrace)
	return (x | (grace - 1)) + grace
}

// keep is how long from now the backend needs the bytes of e.
func (r *Replica) keep(e *entry) time.Duration {
	until := e.keptUntil()
	if until == forever {
		return 0
	}
	return max(time.Duration(until-min(until, r.reached()))*time.Millisecond, orphanKeep)
}

// reached is the latest known time of the clock that items expire by.
func (r *Replica) reached() uint64 {
	if told := max(r.expiryTime.Load(), r.freed.Load()); told != 0 {
		return told
	}
	return r.now()
}

// overdue is how long after an item expired, in milliseconds, its bytes are not looked for
// any more: less than minGrace, and more than clocks in this process differ by.
const overdue = 1000

// forgotten reports whether the backend may have dropped the bytes of e, as it expired. Reads then
// treat them as freed.
func (r *Replica) forgotten(e *entry) bool {
	return r.keeping.keeper != nil && e.expires() != 0 && e.expires()+overdue <= r.reached()
}

// keepOf is how long from now the backend needs the record of w.
func (r *Replica) keepOf(s *segment, w *kvadapter.Write) time.Duration {
	if r.keeping.keeper == nil || w.Delete {
		return 0
	}
	e := r.lookup(s, w.Key.Hash) // none, if it was flushed meanwhile
	if e == nil || e.bare() || e.stored != w.Record.Stamp.Version {
		return orphanKeep
	}
	return r.keep(e)
}

// renew queues a renewal of a record's TTL, which is read from the index when it is sent. The text
// may be nil.
func (r *Replica) renew(key attune.Key) {
	k := &r.keeping
	if k.keeper == nil || key.Text == nil {
		return
	}
	k.mu.Lock()
	if _, waits := k.waiting[key.Hash]; !waits && len(k.waiting) < renewQueue {
		k.waiting[key.Hash] = append([]byte(nil), key.Text...)
	}
	k.mu.Unlock()
	wake(k.wakeup)
}

// wake signals c without blocking.
func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// used touches, now and then, an item in the backend that is read from the cache here: else the
// backend would evict it as unused. e is the entry before the read.
func (r *Replica) used(key attune.Key, e *entry) {
	turn := key.Hash[1] & (1<<usedTurn - 1) // not all at once
	if (r.now()+turn)>>usedTurn != (e.usedAt()+turn)>>usedTurn {
		r.renew(key)
	}
}

// Maintain keeps a backend up to date that is neither in this process nor durable, until ctx ends: it
// renews extended TTLs, and deletes orphaned records. It returns at once for any other.
func (r *Replica) Maintain(ctx context.Context) {
	k := &r.keeping
	if k.keeper == nil {
		return
	}
	var tidying sync.WaitGroup
	defer tidying.Wait()
	tidying.Go(func() { r.cleanupLoop(ctx) })
	for {
		select {
		case <-k.wakeup:
		case <-ctx.Done():
			return
		}
		pause := renewPace
		if !r.renewAll(ctx) {
			pause = renewRetry
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// renewal is a TTL update in flight.
type renewal struct {
	key   attune.Key
	until uint64
}

// renewAll sends the queued renewals. It reports whether none needs a retry.
func (r *Replica) renewAll(ctx context.Context) bool {
	k := &r.keeping
	k.mu.Lock()
	waiting := k.waiting
	k.waiting = make(map[attune.KeyHash][]byte)
	k.mu.Unlock()
	all := true
	var batch []renewal
	var writes []kvadapter.Write
	flush := func() {
		errs := make([]error, len(writes))
		if len(writes) > 0 {
			k.keeper.WriteMulti(ctx, writes, errs)
		}
		for i := range batch {
			unavailable := errs[i] != nil && !errors.Is(errs[i], kvadapter.ErrNotFound)
			all = all && !unavailable
			if unavailable || r.outdated(&batch[i]) {
				r.renew(batch[i].key)
			}
		}
		batch, writes = batch[:0], writes[:0]
	}
	for h, text := range waiting {
		key := attune.Key{Text: text, Hash: h}
		s := r.segment(h)
		s.mu.Lock()
		e := r.lookup(s, h)
		switch {
		case e == nil || e.bare():
		case r.queue.Version(h) != 0: // a queued write may carry the old TTL
			all = false
			r.renew(key)
		default:
			batch = append(batch, renewal{key, e.keptUntil()})
			writes = append(writes, kvadapter.Write{Key: key, Keep: r.keep(e), Renew: true})
		}
		s.mu.Unlock()
		if len(batch) == renewBatch {
			flush()
		}
	}
	flush()
	return all
}

// outdated reports whether the item now needs a longer TTL than n set: n may have overwritten that
// of a concurrent write.
func (r *Replica) outdated(n *renewal) bool {
	s := r.segment(n.key.Hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := r.lookup(s, n.key.Hash)
	return e != nil && !e.bare() && e.keptUntil() > n.until
}
