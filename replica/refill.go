package replica

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/policy"
)

const (
	// Crowded servers get back only the values of items that were used within inUseFor milliseconds.
	inUseFor = 60_000
	// The pause after a round that has failed doubles from pollEvery to maxRefillPause.
	maxRefillPause = 16 * time.Second
)

// gaps is the state of the items whose records the backend lacks, or may lack.
type gaps struct {
	lost     atomic.Int64 // counts the items that were marked as lost
	closed   atomic.Int64 // the result of Gaps when the last complete round began
	searched atomic.Bool  // a round was complete, or several have failed
	crowded  atomic.Bool  // the servers keep losing records: each one that is fetched displaces another
	hurry    atomic.Bool  // a server was reset: the next round begins without a pause
	wakeup   chan struct{}

	mu      sync.Mutex
	blocked error // guarded by mu: why the last round has failed
}

// Gaps counts how often values were found to be missing since Open.
func (r *Replica) Gaps() int64 { return r.gaps.lost.Load() + r.withoutValues.Load() }

// audited starts a round after an audit.
func (g *gaps) audited(reset bool) {
	if reset {
		g.hurry.Store(true)
	}
	wake(g.wakeup)
}

// Completeness reports whether cache servers have the records of all items, as far as the replica knows. If not,
// blocked may say why that does not change; it may wrap [ErrUnlisted]. Other backends count as complete.
func (r *Replica) Completeness() (complete bool, blocked error) {
	if r.servers == nil {
		return true, nil
	}
	auditDue, down := r.auditor.outlook()
	r.gaps.mu.Lock()
	defer r.gaps.mu.Unlock()
	blocked = cmp.Or(down, r.gaps.blocked)
	return down == nil && !auditDue && r.gaps.closed.Load() == r.Gaps(), blocked
}

// AwaitAudit returns once the index knows what cache servers have lost in a restart or a flush. For other backends it
// returns at once. Errors: why a server does not respond, the cause of ctx.
func (r *Replica) AwaitAudit(ctx context.Context) error {
	for {
		if due, down := r.auditor.outlook(); !due || down != nil {
			return down
		}
		select {
		case <-time.After(pollEvery):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// outlook reports whether an audit will find lost records, and why a server does not respond.
func (a *auditor) outlook() (due bool, down error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.next.certain() || a.current.certain(), a.down
}

// Refill is the loop of the backfill: it has the values that the backend lacks fetched from peers. It then has the items
// evicted whose values are lost. Like a [Purge], it only proposes removals to the engine.
type Refill struct {
	Replica *Replica
	// Due is called each second, and reports whether there is a reason for a round that the index does not know. It
	// may be nil.
	Due func() bool
	// Fetch asks the live peers for values until [Replica.Wanted] reports that none is missing, or all have sent theirs.
	// Like the next two, it is nil for a controller alone.
	Fetch func(ctx context.Context) error
	// Judge returns the positions of the values that are lost. Its error is [ErrUndecided] if another round may decide
	// others; any other error ends the round.
	Judge func(ctx context.Context, missing []ValueID) (lost []int, err error)
	// LearnUse merges the peers' use of all items into the replica.
	LearnUse func(ctx context.Context) error
	// Remove is as for a Purge.
	Remove func(ctx context.Context, removals []attune.Change)
}

// ErrUndecided means that some values were neither fetched nor removed as lost. That is usual while peers catch up, so
// [Replica.Completeness] reports it only if it lasts.
var ErrUndecided = errors.New("some missing values could be neither fetched nor given up")

// errListingDue ends a round that must wait for an audit.
var errListingDue = errors.New("the servers must list their keys first")

// Run makes rounds while values are missing, until ctx ends. Call it once the replica has its initial index. It returns
// at once if there are neither peers nor cache servers.
func (f *Refill) Run(ctx context.Context) {
	r, g := f.Replica, &f.Replica.gaps
	if f.Fetch == nil && !r.Managed() {
		return
	}
	var pause time.Duration
	var pauseEnd time.Time
	for ; ctx.Err() == nil; g.await(ctx) {
		if g.hurry.Swap(false) {
			pause, pauseEnd = 0, time.Time{}
		}
		opened, began := r.Gaps(), time.Now()
		due := f.Due != nil && f.Due()
		if opened == g.closed.Load() && pause == 0 && !due {
			g.searched.Store(true)
			continue
		}
		if r.auditor.running.Load() || began.Before(pauseEnd) {
			continue
		}
		err := f.round(ctx)
		if errors.Is(err, errListingDue) || ctx.Err() != nil {
			continue
		}
		g.endRound(opened, err, pause == maxRefillPause)
		pause = min(max(2*pause, pollEvery), maxRefillPause)
		if err == nil {
			pause = 0
		}
		if opened == g.closed.Load() || pause == maxRefillPause {
			g.searched.Store(true)
		}
		pauseEnd = time.Now().Add(max(pause, min(time.Since(began), maxRefillPause)))
	}
}

func (g *gaps) await(ctx context.Context) {
	select {
	case <-g.wakeup:
	case <-time.After(pollEvery):
	case <-ctx.Done():
	}
}

// endRound records the result of a round. opened is the number of gaps at its beginning. lasting means that many
// rounds in a row have failed.
func (g *gaps) endRound(opened int64, err error, lasting bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.blocked = err
	if errors.Is(err, ErrUndecided) && !lasting {
		g.blocked = nil
	}
	if err == nil || errors.Is(err, ErrUnlisted) {
		g.closed.Store(opened)
	}
}

// round asks the peers for all missing values, and evicts the items whose values are lost.
func (f *Refill) round(ctx context.Context) (failed error) {
	r := f.Replica
	if r.gaps.crowded.Load() {
		f.evictIdle(ctx, r.cutoff())
	}
	if f.Fetch != nil {
		failed = f.Fetch(ctx)
	}
	if !r.Managed() {
		if failed == nil {
			_ = f.evictLost(ctx) // Due begins another round when an absent peer returns
		}
		return failed
	}
	if failed == nil {
		failed = f.evictLost(ctx)
	}
	if failed == nil && f.LearnUse != nil && r.namesTooMany() {
		failed = f.LearnUse(ctx)
		if failed == nil {
			f.evictIdle(ctx, policy.Cutoff(r.Index.Now())) // all servers have evicted them, so they are old enough
		}
	}
	unknown, missing := false, false
	r.Index.WalkAll(func(_ *index.Segment, e *index.Entry, _ uint32) {
		if !hasHandle(e) && r.needsRecord(e) {
			unknown = unknown || e.Record == recordUnknown
			missing = missing || isLost(e)
		}
	})
	var listing error
	if unknown {
		listing = cmp.Or(r.auditor.requestListing(), errListingDue)
	}
	if missing {
		return cmp.Or(failed, listing)
	}
	return listing
}

// evictLost evicts the items whose values Judge finds to be lost. It returns the errors of Judge.
func (f *Refill) evictLost(ctx context.Context) (undecided error) {
	r := f.Replica
	for removals, values := range r.missingItems(ctx, func(*index.Entry) bool { return true }) {
		if f.Judge != nil {
			lost, err := f.Judge(ctx, values)
			if err != nil && !errors.Is(err, ErrUndecided) {
				return err
			}
			undecided = cmp.Or(undecided, err)
			for n, i := range lost {
				removals[n] = removals[i]
			}
			removals = removals[:len(lost)]
		}
		if len(removals) == 0 {
			continue
		}
		r.ReportLoss(removals, false)
		f.Remove(ctx, removals)
		if slices.ContainsFunc(removals, func(c attune.Change) bool { return r.Wants(c.Key.Hash) }) {
			undecided = ErrUndecided
		}
	}
	return undecided
}

// evictIdle evicts the idle items whose records the servers lack and have no room for. That is no loss of data: the cache
// is full.
func (f *Refill) evictIdle(ctx context.Context, cutoff policy.Cutoff) {
	r := f.Replica
	if r.Eviction() == None {
		return
	}
	now := r.Index.Now()
	idle := func(e *index.Entry) bool {
		oldAndUnread := e.Uses() == 0 && !cutoff.Young(e.UsedAt())
		return oldAndUnread || e.Idle(now) > inUseFor
	}
	for removals := range r.missingItems(ctx, idle) {
		r.observeEvictions(ServersCrowded, removals...)
		f.Remove(ctx, removals)
	}
}

// missingItems yields the removals and the values of the selected live items whose values are missing, in batches.
func (r *Replica) missingItems(ctx context.Context, selected func(*index.Entry) bool) iter.Seq2[[]attune.Change, []ValueID] {
	return func(yield func([]attune.Change, []ValueID) bool) {
		var removals []attune.Change
		var values []ValueID
		now := r.Index.Now()
		collect := func(s *index.Segment, e *index.Entry, _ uint32) {
			unlisted := r.servers != nil && needsListing(e)
			if r.wants(e) && !unlisted && !r.Index.IsDead(e, now) && selected(e) {
				removals = append(removals, index.Removal(e.Hash(), e.Version()))
				values = append(values, ValueID{e.Hash(), s.StoredOf(e)})
			}
		}
		for p := new(index.Pass); !p.Done() && ctx.Err() == nil; {
			r.Index.Walk(p, index.WalkChunk, collect)
			if len(removals) >= purgeBatch || (len(removals) > 0 && p.Done()) {
				if !yield(removals, values) {
					return
				}
				removals, values = nil, nil
			}
		}
	}
}

// namesTooMany reports whether the initial index names far more items than the servers can hold, as that of a release that
// left eviction to them. The policy would evict cached items along with the others, so the first Refill removes those others.
func (r *Replica) namesTooMany() bool {
	capacity := r.bound.bytes.Load()
	unchecked := !r.gaps.searched.Load() && r.withoutValues.Load() > 0
	return unchecked && capacity > 0 && r.Index.BackendBytes() > capacity+capacity/16
}
