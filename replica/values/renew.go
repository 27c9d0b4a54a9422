package values

import (
	"context"
	"errors"
	"math"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/writebehind"
)

const (
	// A backend keeps bytes beyond the expiry of their item, by an eighth to half of the time to live. That margin
	// is at least 1<<minGraceShift milliseconds (1 s), and at most twice 1<<maxGraceShift milliseconds (twice 35
	// minutes).
	graceShare    = 8
	minGraceShift = 10
	maxGraceShift = 21
	// orphanKeep is how long a backend keeps bytes that the index does not name when
	// they are sent.
	orphanKeep = time.Second
	// renewQueue is how many renewals of a server may wait for their first try, and how many for a retry. renewBatch are sent
	// together. A renewal is sent at most renewPace after it was requested. Retries are renewRetry apart.
	renewQueue = 1 << 17
	renewBatch = 512
	renewPace  = 50 * time.Millisecond
	renewRetry = time.Second
)

// renewer sets the expiry of records in a [kvadapter.Expirer], which frees those that no controller
// deletes. Records are sent with a TTL derived from the index,
// which is renewed when an item's expiry is extended without new bytes.
type renewer struct {
	expirer kvadapter.Expirer
	index   *index.Index
	queue   *writebehind.Queue
	sharing func() bool // Options.Shared

	limit   int           // renewQueue, except in tests
	servers sync.Map      // server number (int) to *serverRenewals
	dropped atomic.Int64  // renewals that found no room
	wakeup  chan struct{} // capacity 1: renewals are waiting
}

func (k *renewer) init(b kvadapter.Expirer, o Options, q *writebehind.Queue) {
	k.expirer, k.index, k.queue, k.sharing = b, o.Index, q, o.Shared
	k.limit, k.wakeup = renewQueue, make(chan struct{}, 1)
}

// forever means no expiry.
const forever = math.MaxUint64

// KeptUntil is the time until which a backend is to keep e's bytes at least. It is later than the expiry, so that a
// renewal may be late, as when the backend is unreachable for a while. It advances in steps, so that an item which
// is touched constantly is renewed only occasionally.
//
// It follows from the entry alone, so the TTL last sent need not be stored.
func KeptUntil(e *index.Entry) uint64 {
	x := e.Expires()
	if x == 0 {
		return forever
	}
	ttl := x - min(x, index.TimeOf(e.Version()))
	grace := uint64(1) << min(max(bits.Len64(ttl/graceShare), minGraceShift), maxGraceShift)
	return (x | (grace - 1)) + grace
}

// keep returns how long from now the backend must keep the bytes of e; 0 means for ever.
func (k *renewer) keep(e *index.Entry) time.Duration {
	until := KeptUntil(e)
	if until == forever {
		return 0
	}
	return max(time.Duration(until-min(until, k.index.Reached()))*time.Millisecond, orphanKeep)
}

// overdue is the time after an item's expiry, in milliseconds, from which its bytes are not read from the backend
// any more. It is less than the smallest margin of KeptUntil, and more than the clocks in this process differ by.
const overdue = 1000

func (st *servers) Forgotten(e *index.Entry) bool {
	return e.Expires() != 0 && e.Expires()+overdue <= st.index.Reached()
}

// lapsed is Forgotten by the clock of the backend, which never stands still. The absence of such a record is no loss.
func (k *renewer) lapsed(e *index.Entry) bool {
	return e.Expires() != 0 && e.Expires()+overdue <= k.index.Extrapolated()
}

// keepOf returns how long from now the backend must keep the record of w.
func (k *renewer) keepOf(s *index.Segment, w *kvadapter.Write) time.Duration {
	if w.Kind.Deletes() {
		return 0
	}
	e := k.index.Lookup(s, w.Key.Hash) // nil if the item was flushed meanwhile
	if e == nil || e.Bare() || s.StoredOf(e) != w.Record.Stamp.Version {
		return orphanKeep
	}
	return k.keep(e)
}

// renewal is a TTL update in flight.
type renewal struct {
	key   attune.Key
	until uint64
}

// send sends one batch of renewals.
func (k *renewer) send(ctx context.Context, keys []attune.Key) {
	var batch []renewal
	var writes []kvadapter.Write
	fail := func(key attune.Key) { k.enqueue(&k.serverOf(key).failed, key) }
	for _, key := range keys {
		s := k.index.Segment(key.Hash)
		s.Lock()
		e := k.index.Lookup(s, key.Hash)
		switch {
		case e == nil || e.Bare():
		case k.queue.Version(key.Hash) == 0:
			batch = append(batch, renewal{key, KeptUntil(e)})
			writes = append(writes, k.writeFor(key, s, e))
		case k.queue.Rejected(key.Hash):
			fail(key)
		default: // the queued write may carry the old TTL
			k.renew(key)
		}
		s.Unlock()
	}
	errs := make([]error, len(writes))
	if len(writes) > 0 {
		k.expirer.WriteMulti(ctx, writes, errs)
	}
	for i, err := range errs {
		if err != nil && !errors.Is(err, kvadapter.ErrNotFound) {
			fail(batch[i].key)
		} else if k.outdated(&batch[i]) {
			k.renew(batch[i].key)
		}
	}
}

// writeFor returns the renewal of the record of e. On shared servers it must not shorten the TTL of a newer record.
func (k *renewer) writeFor(key attune.Key, s *index.Segment, e *index.Entry) kvadapter.Write {
	w := kvadapter.Write{Key: key, Keep: k.keep(e), Kind: kvadapter.Renew}
	if k.sharing != nil && k.sharing() {
		w.Record.Stamp.Gen, w.UpTo = k.index.Gen(), s.StoredOf(e)
	}
	return w
}

// outdated reports whether the item now needs a longer TTL than n set: n may have overwritten the TTL of a
// concurrent write.
func (k *renewer) outdated(n *renewal) bool {
	s := k.index.Segment(n.key.Hash)
	s.Lock()
	defer s.Unlock()
	e := k.index.Lookup(s, n.key.Hash)
	return e != nil && !e.Bare() && KeptUntil(e) > n.until
}
