package route

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/readrule"
)

// Any holder can serve a linearizable read, as it passes the read barrier first. So a connection sends such reads to the holder
// that it ranks highest, and a multi-get takes one call for each group of replicas. But the leader needs no particular follower, so
// a follower that has failed must not hold up a read. The call is therefore tentative: unless it succeeds at once, the reads go to
// the holder that they would have had without this choice.

const (
	// tentativeWait is how long reads wait for a tentative call. A leader waits as long for a follower in a shared round.
	tentativeWait = 20 * time.Millisecond
	// avoidFor is how long a holder gets no tentative call after one has failed.
	avoidFor = 10 * time.Second
)

// avoided has the holders at which a tentative call has recently failed.
type avoided struct {
	mu    sync.Mutex
	since map[uint64]time.Time // by controller id
}

func (a *avoided) add(id uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.since == nil {
		a.since = make(map[uint64]time.Time)
	}
	a.since[id] = time.Now()
}

func (a *avoided) has(id uint64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	since, found := a.since[id]
	if found && time.Since(since) >= avoidFor {
		delete(a.since, id)
		return false
	}
	return found
}

// spreads reports whether all that a batch forwards may be tentative. Otherwise its reads share the calls that its other commands need anyway.
func (rt *Router) spreads(table *Table, b *Batch) bool {
	needsUsualHolder := func(sub *subBatch) bool {
		return !rt.isLocal(table, sub) && (!sub.mayBeTentative(table) || rt.fallsBack(table, sub.number))
	}
	return b.positions != nil && !slices.ContainsFunc(b.subs, needsUsualHolder)
}

// mayBeTentative reports whether a sub-batch has only linearizable reads that can be given up and repeated without any effect.
func (sub *subBatch) mayBeTentative(table *Table) bool {
	space := table.Map.Space(sub.number)
	if space == nil || config.LevelOf(space) != consistency.Linearizable {
		return false
	}
	hasEffect := func(op attune.Op) bool { return !op.IsRepeatableRead() || op.Numbered() }
	hasOwnLevel := func(rule readrule.Rule) bool { return rule.Demands() }
	return sub.repeatable() && !slices.ContainsFunc(sub.ops, hasEffect) && !slices.ContainsFunc(sub.rules, hasOwnLevel)
}

// fallsBack reports whether a follower that is behind may answer the reads of a shard from its own copy.
func (rt *Router) fallsBack(table *Table, number int) bool {
	fallback := table.Keyspace(number).Reads.Or(rt.env.InUse().Reads).Fallback
	return fallback == keyspace.Stale || fallback == keyspace.Local
}

// executeTentatively is like execute, but also returns the sub-batches that have no good results after tentativeWait.
func (rt *Router) executeTentatively(ctx context.Context, to uint64, subs []*subBatch) (left []*subBatch) {
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	defer time.AfterFunc(tentativeWait, func() { giveUp(cluster.ErrLost) }).Stop()
	restore := suspendLeases(subs)
	refused := rt.execute(ctx, to, subs)
	restore()
	for _, sub := range subs {
		hasFailed := slices.Contains(refused, sub) || slices.ContainsFunc(sub.results, isFailure)
		if hasFailed {
			rt.avoided.add(to)
		}
		if hasFailed || sub.lacksLease() {
			sub.results, sub.ended = sub.results[:0], false
			left = append(left, sub)
		}
	}
	return left
}

func isFailure(res attune.Result) bool { return res.Status == attune.Failed }

// suspendLeases keeps reads from winning a cache lease until restore is called. No client would learn of a lease that a call has
// won after it was given up.
func suspendLeases(subs []*subBatch) (restore func()) {
	var suspended []*attune.Op
	for _, sub := range subs {
		for i := range sub.ops {
			if op := &sub.ops[i]; op.Mode.Has(attune.Lease) {
				op.Mode &^= attune.Lease
				suspended = append(suspended, op)
			}
		}
	}
	return func() {
		for _, op := range suspended {
			op.Mode |= attune.Lease
		}
	}
}

// lacksLease reports whether some result would have been another one without suspendLeases.
func (sub *subBatch) lacksLease() bool {
	for i := range sub.results {
		item := &sub.results[i].Item
		if sub.ops[i].Mode.Has(attune.Lease) && (item.Stale || item.Leased) {
			return true
		}
	}
	return false
}
