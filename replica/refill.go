package replica

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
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
	closed   atomic.Int64 // the result of opened when the last complete round began
	searched atomic.Bool  // a round was complete, or several have failed
	crowded  atomic.Bool  // the servers keep losing records: each one that is fetched displaces another
	hurry    atomic.Bool  // a server was reset: the next round begins without a pause
	wakeup   chan struct{}

	mu      sync.Mutex
	blocked error // guarded by mu: why the last round has failed
}

// opened counts the gaps since Open.
func (r *Replica) opened() int64 { return r.gaps.lost.Load() + r.withoutValues.Load() }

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
	return down == nil && !auditDue && r.gaps.closed.Load() == r.opened(), blocked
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

// Refill is the loop of the backfill: it has the values that the backend lacks fetched from peers. Over cache servers it
// also has the items evicted whose values no peer has. Like a [Purge], it only proposes removals to the engine.
type Refill struct {
	Replica *Replica
	// Due is called each second, and reports whether there is a reason for a round that the index does not know. It
	// may be nil.
	Due func() bool
	// Fetch asks peers for values until [Replica.Wanted] reports that none is missing. It returns nil only then, or
	// if all peers that may have values have sent theirs. It is nil if there are no peers.
	Fetch func(ctx context.Context) error
	// Remove is as for a Purge.
	Remove func(ctx context.Context, removals []attune.Change)
}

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
		opened, began := r.opened(), time.Now()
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
		g.endRound(opened, err)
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

// endRound records the result of a round. opened is the number of gaps at its beginning.
func (g *gaps) endRound(opened int64, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.blocked = err
	if err == nil || errors.Is(err, ErrUnlisted) {
		g.closed.Store(opened)
	}
}

// round asks the peers for all missing values, and evicts the items that were lost before and still are.
func (f *Refill) round(ctx context.Context) (failed error) {
	r := f.Replica
	if !r.Managed() {
		return f.Fetch(ctx)
	}
	r.walkAll(func(_ *segment, e *entry, _ uint32) {
		if e.lost() {
			e.record = recordSought
		}
	})
	if r.gaps.crowded.Load() && r.Eviction() != None {
		now := r.now()
		f.evictSought(ctx, f.evictIdle, func(e *entry) bool { return e.uses() == 0 || e.idle(now) > inUseFor })
	}
	if f.Fetch != nil {
		failed = f.Fetch(ctx)
	}
	if failed == nil {
		f.evictSought(ctx, f.evictLost, func(*entry) bool { return true })
	}
	unknown, sought := false, false
	r.walkAll(func(_ *segment, e *entry, _ uint32) {
		if !e.hasHandle() && r.needsRecord(e) {
			unknown = unknown || e.record == recordUnknown
			sought = sought || e.record == recordSought
		}
	})
	var listing error
	if unknown {
		listing = cmp.Or(r.auditor.requestListing(), errListingDue)
	}
	if sought {
		return cmp.Or(failed, errors.New("items whose values are lost could not be evicted"))
	}
	return listing
}

// evictIdle evicts items for which the servers have no room.
func (f *Refill) evictIdle(ctx context.Context, removals []attune.Change) {
	f.Remove(ctx, removals)
}

func (f *Refill) evictLost(ctx context.Context, removals []attune.Change) {
	f.Replica.ReportLoss(removals, false)
	f.Remove(ctx, removals)
}

// evictSought evicts the selected ones of the items that this round looks for.
func (f *Refill) evictSought(ctx context.Context, evict func(context.Context, []attune.Change), selected func(*entry) bool) {
	var removals []attune.Change
	for p := new(pass); p.segment < segments && ctx.Err() == nil; {
		f.Replica.walk(p, walkChunk, func(_ *segment, e *entry, _ uint32) {
			if e.record == recordSought && selected(e) {
				removals = append(removals, removal(e.hash, e.version))
			}
		})
		if len(removals) >= purgeBatch || (len(removals) > 0 && p.segment == segments) {
			evict(ctx, removals)
			removals = nil
		}
	}
}
