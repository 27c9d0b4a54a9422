package values

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/resource/timeslice"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
)

const (
	// pollEvery is how often the servers are asked for their statistics, and for a sample of sampleRecords records.
	// Their values are sampleBytes at most, as a proxy must send them.
	pollEvery     = time.Second
	sampleRecords = 32
	sampleBytes   = 256 << 10
	// sampleStride spreads a sample over the segments, and is odd so that it reaches all. Behind a proxy an audit reads
	// the records segment by segment, so the servers later evict those of neighbouring segments together.
	sampleStride = 157
	// The pause after an audit is auditShare times its duration, unless a server is reset.
	auditShare = 10
	// Servers count as too small if lossyAudits audits in a row find losses, even if they report no evictions. One
	// restart behind a proxy may show in two audits.
	lossyAudits = 3
	// Evictions get moveDelay to make room before records are moved, and queued writes get as long afterwards.
	moveDelay = 10 * time.Second
	// A lowered capacity is 1/boundMargin below what the servers have held.
	boundMargin = 64
)

// ErrUnlisted wraps the error of servers that cannot list their keys, while the index lacks the keys of some items.
// The records of these items are not checked. Waiting does not help.
var ErrUnlisted = errors.New("items of an earlier run cannot be checked")

// auditor finds the records that cache servers have dropped. It polls the servers for signs of a loss, and then makes an
// audit: it probes for all records. It notes those that are missing in [Missing].
type auditor struct {
	st  *servers
	log *zap.Logger

	missingBytes atomic.Int64 // the cost of the records that were stored, and found missing, in this audit
	restored     atomic.Bool  // values were restored since the last audit began; they may have displaced others
	dropped      atomic.Bool  // a write has failed since the last poll, and a recheck will not do
	refused      atomic.Bool  // a server has refused a write for lack of memory since the last poll
	running      atomic.Bool  // an audit is in progress
	doubts       doubts
	failures     failures
	wakeup       chan struct{}
	// stored has the keys that the servers may have, during auditEmptied; else it is nil.
	stored atomic.Pointer[keyFilter]

	mu       sync.Mutex // guards the rest
	seen     signs      // at the last poll
	next     reasons    // for the next audit
	current  reasons    // for the audit in progress
	lossy    int        // how many audits in a row have found losses
	losses   recurrence
	crowded  bool  // see Outlook
	down     error // why the last poll has failed
	unlisted error // why the last listing has failed
}

// signs are counters that grow when records may be missing.
type signs struct{ resets, evictions, missingReads int64 }

// reasons are why an audit is made.
type reasons struct {
	reset   bool // a server has dropped everything, or has other keys now; the audit begins at once
	missing bool // some records are missing
	dropped bool // some records have never reached their server
	evicted bool // a server has evicted items, though perhaps only those of others
	listing bool // the search needs keys that the index lacks
	routine bool // nothing is known to be missing
}

// certain reports whether the servers are known to be incomplete.
func (why reasons) certain() bool { return why.reset || why.missing || why.dropped }

// fault reports whether records may be missing although the servers had room for them.
func (why reasons) fault() bool { return why.reset || why.dropped }

// onlyRoutine reports whether there is no other reason than routine.
func (why reasons) onlyRoutine() bool { return why == reasons{routine: why.routine} }

func (a *auditor) init(st *servers, log *zap.Logger) {
	m := st.fleet.Measured()
	a.st, a.log, a.wakeup = st, log, make(chan struct{}, 1)
	a.seen = signs{resets: m.Resets, evictions: m.Evictions}
}

func (st *servers) Check(ctx context.Context, maxAge time.Duration) { st.auditor.poll(ctx, maxAge) }

// watch polls until ctx ends.
func (a *auditor) watch(ctx context.Context) {
	for wasBlocked := false; ctx.Err() == nil; sleep.For(ctx, pollEvery) {
		a.poll(ctx, pollEvery/2)
		_, why := a.st.missing.Completeness()
		switch {
		case why != nil && !wasBlocked:
			a.log.Warn("the backfill is blocked: missing values are fetched only when they are read", zap.Error(why))
		case why == nil && wasBlocked:
			a.log.Info("the backfill is not blocked any more")
		}
		wasBlocked = why != nil
	}
}

func (a *auditor) poll(ctx context.Context, maxAge time.Duration) {
	st := a.st
	m, down := st.fleet.Measure(ctx, maxAge)
	probed, missing := a.sample(ctx)
	if ctx.Err() != nil {
		return
	}
	if down != nil { // that explains the failures, and ends as soon as the server responds
		a.failures.reset()
	}
	st.room.Servers().Measured(m)
	if m.FixedPages && st.room.Servers().FirstWarning() {
		a.log.Warn("the servers of the backend may evict by themselves, even with eviction = none, as " + room.FixedPagesAdvice)
	}
	if a.refused.Swap(false) {
		a.lowerBound(st.queue.Bytes())
	}
	missingReads := st.index.SumCounters().Gone

	a.mu.Lock()
	defer a.mu.Unlock()
	// Polls may overlap, and end in any order.
	now := signs{max(m.Resets, a.seen.resets), max(m.Evictions, a.seen.evictions), max(missingReads, a.seen.missingReads)}
	evicted := now.evictions > a.seen.evictions
	news := missing > 0 && !a.current.certain()
	emptiedBehindProxy := news && 4*missing >= probed && a.lossy == 0 && m.Capacity == 0
	if now.resets > a.seen.resets || emptiedBehindProxy {
		a.next.reset = true
	}
	if news || (evicted && a.restored.Load()) {
		a.next.missing = true
	}
	if a.dropped.Swap(false) {
		a.next.dropped = true
	}
	a.next.evicted = a.next.evicted || evicted
	a.next.routine = a.next.routine || now.missingReads > a.seen.missingReads
	a.seen, a.down = now, down
	sleep.Wake(a.wakeup)
}

// sample probes for some random records that the servers should have.
func (a *auditor) sample(ctx context.Context) (probed, missing int) {
	st := a.st
	var keys []attune.Key
	first, size := rand.IntN(index.Segments), 0
	for i := 0; i < index.Segments && len(keys) < sampleRecords && size < sampleBytes; i++ {
		s := st.index.SegmentAt((first + i*sampleStride) % index.Segments)
		s.Lock()
		if s.Len() > 0 {
			if e := s.At(rand.Uint32N(s.Len())); hasHandle(e) {
				keys = append(keys, attune.Key{Text: bytes.Clone(st.Key(e)), Hash: e.Hash()})
				size += e.Size()
			}
		}
		s.Unlock()
	}
	recs := st.expected(keys)
	for i, err := range st.probe(ctx, recs) {
		notFound := errors.Is(err, kvadapter.ErrNotFound)
		if err != nil && !notFound && ctx.Err() == nil {
			a.failures.note(err)
		}
		if notFound && !a.doubts.cover(recs[i].Key.Hash) {
			st.withEntry(&recs[i], func(_ *index.Segment, e *index.Entry, _ uint32) {
				if hasHandle(e) { // else a recheck or an audit has just found it
					missing++
				}
			})
		}
	}
	return len(recs), missing
}

// requestListing asks for an audit because the index lacks the keys of some items.
func (a *auditor) requestListing() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.next.listing = true
	sleep.Wake(a.wakeup)
}

// whyUnlisted returns why the servers could not list their keys the last time, or nil.
func (a *auditor) whyUnlisted() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.unlisted
}

// run makes rechecks and audits until ctx ends.
func (a *auditor) run(ctx context.Context) {
	// The records are where this list of servers, or a later one, has put them.
	release := a.st.fleet.Pin()
	defer func() { release() }()
	var pauseEnd, recheckPauseEnd time.Time
	for {
		select {
		case <-a.wakeup:
		case <-ctx.Done():
			return
		}
		if began := time.Now(); !began.Before(recheckPauseEnd) && a.recheck(ctx) {
			recheckPauseEnd = endOfPause(began)
		}
		if !a.begin(time.Now().Before(pauseEnd)) {
			continue
		}
		needless := a.st.fleet.Pin()
		a.awaitRoom(ctx)
		began := time.Now()
		err := a.audit(ctx)
		if err == nil {
			err = a.finishMove(ctx)
		}
		if err == nil {
			release, needless = needless, release
		}
		needless()
		a.doubtEvictions()
		pauseEnd = endOfPause(began)
		a.end(ctx, err)
	}
}

// endOfPause returns when the pause ends after an audit or a recheck that began at a time, and has ended now.
func endOfPause(began time.Time) time.Time {
	return time.Now().Add(max(auditShare*time.Since(began), pollEvery/2))
}

// begin reports whether an audit is due, and takes the reasons for it.
func (a *auditor) begin(pausing bool) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	// A server that is down fails every audit. Only what the others have evicted is worth one.
	useful := a.next.evicted || (a.down == nil && a.next != reasons{})
	if !a.next.reset && (pausing || !useful) {
		return false
	}
	a.current, a.next = a.next, reasons{}
	a.restored.Store(false)
	a.missingBytes.Store(0)
	a.running.Store(true)
	return true
}

// end draws the conclusions from an audit.
func (a *auditor) end(ctx context.Context, failed error) {
	missing := a.missingBytes.Load()
	if missing > 0 {
		a.poll(ctx, 0) // the cause may have come during the audit
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	why, since := a.current, a.next
	a.current = reasons{}
	a.next.dropped = since.dropped || failed != nil
	a.next.routine = since.routine || missing > 0
	unmeasured := missing > 0 && a.st.fleet.Measured().Capacity == 0
	if unmeasured {
		// Behind a proxy only an audit without losses tells a restart from a lack of room. An operator who waits for
		// completeness must not restart the next server before it.
		a.next.missing = true
	}
	explained := why.fault() || since.fault() || a.doubts.pending()
	// A record that a peer has replaced with a newer one seems missing, too.
	perhapsReplaced := a.st.cleaner.shared() && !unmeasured && !why.evicted && !since.evicted
	recurs := unmeasured && !why.dropped && !a.doubts.pending() && a.losses.note(missing, a.st.index)
	a.lossy++
	switch {
	case missing == 0:
		a.lossy = 0
	case explained && !recurs, perhapsReplaced:
		a.lossy = 1
	case why.evicted || since.evicted || a.lossy >= lossyAudits || recurs:
		a.lowerBound(missing)
	}
	a.crowded = a.lossy >= lossyAudits && !a.st.cleaner.makesRoom()
	a.st.missing.audited(why.reset)
	a.running.Store(false)
}

// lowerBound makes the replicas evict, because the servers had no room for missing bytes.
func (a *auditor) lowerBound(missing int64) {
	st := a.st
	sleep.Wake(st.overflowed)
	if st.cleaner.makesRoom() {
		return
	}
	if !st.fleet.Measured().HasRoom {
		st.cleaner.backendFull()
	}
	if !st.room.Evicts() {
		a.log.Warn("the servers of the backend have no room for items that must not be evicted; give them more memory", zap.Int64("missing_bytes", missing))
	}
	if st.room.Servers().Lower(missing + st.index.BackendBytes()/boundMargin) {
		a.log.Info("the servers of the backend hold less than expected; evicting earlier for a while",
			zap.Int64("missing_bytes", missing), zap.Int64("capacity_bytes", st.room.Bound()))
	}
}

// awaitRoom waits, after a change of the list of servers, until the items fit into the new servers.
func (a *auditor) awaitRoom(ctx context.Context) {
	st := a.st
	if !st.fleet.Measured().Moving || !st.room.Evicts() {
		return
	}
	overfull := func() bool { return st.room.BackendExcess() > st.Capacity()/boundMargin }
	for began := time.Now(); overfull() && time.Since(began) < moveDelay && ctx.Err() == nil; {
		sleep.For(ctx, pollEvery/10)
	}
}

// finishMove waits for the queued writes, whose keys the audit has skipped. They delete the records at the former
// servers only while those are in use.
func (a *auditor) finishMove(ctx context.Context) error {
	if !a.st.fleet.Measured().Moving {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, moveDelay)
	defer cancel()
	return a.st.queue.Drain(ctx)
}

// audit verifies all records. It returns the first error of a probe or a move.
func (a *auditor) audit(ctx context.Context) error {
	a.mu.Lock()
	reset := a.current.reset
	a.mu.Unlock()
	job := a.st.BeginGuardedJob()
	if reset {
		a.auditEmptied(ctx)
	}
	v := verifier{st: a.st, ctx: ctx, job: job}
	var unlisted error
	if a.st.indexKeys(ctx, v.add) {
		unlisted = a.auditByListing(ctx, &v)
	}
	v.flush()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unlisted = unlisted
	return v.failed
}

// auditByListing verifies the records whose keys the index lacks. Errors: ErrUnlisted.
func (a *auditor) auditByListing(ctx context.Context, v *verifier) error {
	st := a.st
	st.index.WalkAll(func(_ *index.Segment, e *index.Entry, _ uint32) {
		if e.Record == recordKeyless {
			e.Record = recordUnknown
		}
	})
	before := st.arrivals.Load()
	err := st.fleet.Keys(ctx, func(text []byte) bool {
		timeslice.Yield()
		h := st.Hash(text)
		s := st.index.Segment(h)
		s.Lock()
		e := st.index.Lookup(s, h)
		unknownKey := e != nil && e.Record == recordUnknown
		s.Unlock()
		return !unknownKey || v.add(attune.Key{Text: bytes.Clone(text), Hash: h})
	})
	v.flush()
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnlisted, err)
	}
	if v.failed != nil {
		return nil
	}
	st.index.WalkAll(func(s *index.Segment, e *index.Entry, _ uint32) {
		absent := e.Record == recordUnknown && st.needsRecord(e) && st.queue.Value(e.Hash(), s.StoredOf(e)) == nil
		if absent && st.arrivals.Load() == before { // the listing may have passed the key of a later item
			st.markMissing(e)
		}
	})
	return nil
}

// onlyEvicts reports whether the servers have evicted the records that they should have and lack. It reads
// their statistics anew, as a server may have restarted since the last poll.
func (st *servers) onlyEvicts(ctx context.Context) bool {
	a := &st.auditor
	m, err := st.fleet.Measure(ctx, 0)
	// A proxy reports no restarts, so its servers count as evicting only while their losses have set a bound.
	if err != nil || (m.Capacity == 0 && st.room.Bound() == 0) {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	sinceThePoll := m.Resets > a.seen.resets || a.dropped.Load()
	return !sinceThePoll && !a.doubts.pending() && !a.next.fault() && !a.current.fault()
}

// doubtEvictions ends an audit that follows a fault, which may be why any of the records is missing.
func (a *auditor) doubtEvictions() {
	a.mu.Lock()
	fault := a.current.fault()
	a.mu.Unlock()
	if !fault {
		return
	}
	a.st.index.WalkAll(func(_ *index.Segment, e *index.Entry, _ uint32) {
		if e.Record == recordEvicted {
			e.Record = recordMissing
		}
	})
}

// watchFixedPages is called before a batch of writes. Each eviction may be in vain until the replicas notice that servers
// with fixed pages evict, so it does not leave that to the next poll.
func (st *servers) watchFixedPages(ctx context.Context) {
	if !st.fleet.Measured().FixedPages || st.room.Servers().Current() == 0 {
		return
	}
	if st.outlook().Down == nil { // a server that hangs must not delay the writes to the others
		m, _ := st.fleet.Measure(ctx, pollEvery/16) // the poll reports errors
		st.room.Servers().Measured(m)
	}
}

// recurrence tells a lack of room from restarts behind a proxy. Full servers lose about as much as is written, again and
// again, though they may lose nothing while no client writes.
type recurrence struct {
	losses int       // how many have recurred, the first included
	at     time.Time // of the last one
	stored int64     // how many items were stored at that time
}

// note records a loss of that many bytes, and reports whether losses have recurred lossyAudits times.
func (c *recurrence) note(missing int64, x *index.Index) bool {
	stored := x.SumCounters().Stored
	written := (stored - c.stored) * (x.BackendBytes() / max(x.Items(), 1))
	if missing > 2*written || time.Since(c.at) > time.Minute {
		c.losses = 0
	}
	*c = recurrence{c.losses + 1, time.Now(), stored}
	return c.losses >= lossyAudits
}

func (st *servers) outlook() Outlook {
	a := &st.auditor
	a.mu.Lock()
	defer a.mu.Unlock()
	expectsNothing := a.current.onlyRoutine() && a.next.onlyRoutine() && a.missingBytes.Load() == 0
	due := a.next.certain() || a.current.certain() || a.doubts.pending()
	return Outlook{
		Audited: true, AuditDue: due, Auditing: a.running.Load() && !expectsNothing,
		Down: a.down, Crowded: a.crowded, TooMany: st.namesTooMany(), Unrenewed: st.renewer.dropped.Load(),
		Arrivals: st.arrivals.Load(), Failing: a.failures.lasting(),
	}
}
