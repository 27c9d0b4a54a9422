package sharding

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// progress is the coordinator's progress in an attempt.
type progress struct {
	items, evicted atomic.Int64 // see [status.Resharding]
	counts         *copyCounts
	ended          chan struct{}
	err            error // set before ended is closed
}

// start begins an attempt with this controller as coordinator. It returns when all controllers take
// part.
func (r *resharder) start(ctx context.Context, shards, replicas int) error {
	old := r.shards.root()
	a, err := r.plan(ctx, shards, replicas)
	if err != nil {
		return err
	}
	_, err = r.callStep(ctx, a.Members, stepOpen, a)
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.current.Load()
	if p == nil || p.ID != a.ID || p.ctx.Err() != nil {
		return cmp.Or(err, errGivenUp)
	}
	if err != nil {
		p.abort(err)
		return err
	}
	c := &progress{counts: p.counts, ended: make(chan struct{})}
	c.items.Store(int64(old.Replica.Len()))
	r.progress.Store(c)
	r.running.Go(func() {
		defer close(c.ended)
		before := old.Replica.Stats().Evicted
		if err := r.coordinate(p, old, c); err != nil {
			p.abort(err)
		}
		c.evicted.Add(old.Replica.Stats().Evicted - before)
		for !p.manager.live.Load() && sleep.For(p.ctx, outcomeEvery) {
		}
		c.err = context.Cause(p.ctx)
	})
	return nil
}

// plan is prepare, repeated while the members settle.
func (r *resharder) plan(ctx context.Context, shards, replicas int) (a *attempt, err error) {
	if r.c == nil {
		return nil, errors.New("this controller has no cluster: start one with shards, and use attune snapshot save and restore")
	}
	if err := r.ready(); err != nil {
		return nil, err
	}
	old := r.shards.root()
	settle(ctx, func() bool {
		a, err = r.prepare(ctx, old, shards, replicas)
		if err != nil {
			return !unsettled(err)
		}
		// A controller that has left may be back already, so it is left out only at the end of the wait.
		return len(a.Members) == len(r.c.Members())
	})
	return a, err
}

// prepare returns an attempt with the live controllers, or why they cannot make one. It changes nothing.
func (r *resharder) prepare(ctx context.Context, old *shard.Shard, shards, replicas int) (*attempt, error) {
	a := &attempt{ID: rand.Uint64() | 1, Level: old.Level, Admission: old.Leaver.Admission(), Founded: r.c.WallClock().UnixMilli()}
	a.Admission.Gen++ // so the old shard treats the new records as another cluster's
	for _, m := range peers.LiveMembers(r.c) {
		a.Members = append(a.Members, cluster.Member{Name: m.Name, ID: m.ID})
	}
	a.bootstrap = bootstrap{Shards: shards, Replicas: replicas, Controllers: len(a.Members), NoTags: r.env.Config.NoHashTags}
	if err := r.checkAll(ctx, a); err != nil {
		return nil, err
	}
	// Controllers that are left out would drop all of their items when they meet the new cluster.
	if g, ok := old.Gossiping(); ok && len(a.Members) < g.ClusterSize() {
		return nil, fmt.Errorf("only %d of %d controllers are known: %w; if the cluster has become smaller, remove the others with attune leave NAME, and restart this one with a lower expect",
			len(a.Members), g.ClusterSize(), errAllMustRun)
	}
	return a, nil
}

// checkAll returns an error if any controller cannot take part in an attempt. Otherwise it sets the number of the
// attempt.
func (r *resharder) checkAll(ctx context.Context, a *attempt) error {
	all, err := r.callStep(ctx, a.Members, stepCheck, a)
	if errors.Is(err, cluster.ErrNotSent) {
		return fmt.Errorf("%w: %w", errAllMustRun, err)
	}
	if err != nil {
		return err
	}
	for _, m := range a.Members {
		a.Attempt = max(a.Attempt, all[m.ID].Last)
	}
	a.Attempt++
	return nil
}

// status returns the progress of the last attempt that this controller coordinated, nil for none.
func (r *resharder) status() *status.Resharding {
	p := r.progress.Load()
	if p == nil {
		return nil
	}
	st := &status.Resharding{Items: p.items.Load(), Copied: p.counts.copied.Load()}
	select {
	case <-p.ended:
		st.Ended, st.Evicted = true, p.evicted.Load()
		if p.err != nil {
			st.Error = p.err.Error()
		}
	default:
	}
	return st
}

// coordinate copies the items to the new shards, and proposes the commit. If it returns an error, it has not proposed
// the commit.
func (r *resharder) coordinate(p *participation, old *shard.Shard, progress *progress) error {
	step := func(name string) func() error {
		return func() error {
			all, err := r.callStep(p.ctx, p.Members, name, p.attempt)
			for _, st := range all {
				progress.evicted.Add(st.Evicted)
			}
			return err
		}
	}
	if err := r.awaitShards(p); err != nil { // before the copier, which would track all evictions
		return err
	}
	progress.items.Store(int64(old.Replica.Len()))
	r.env.Config.Hooks.Stepped(config.Resharding, 0)
	to := &placement.Space{Keyspace: keyspace.Keyspace{Shards: p.Shards}, First: 1}
	c := newCopier(p.ctx, &p.manager.common, old, to, func([]byte) bool { return true }, p.counts)
	defer c.changes.close()
	// A write that one controller has received may be executed by another, so all controllers hold commands before any
	// of them syncs.
	for i, next := range []func() error{
		c.copyAll, c.catchUp, step(stepHold), step(stepSyncOld), c.copyChanges, c.raiseVersions, step(stepSyncShards),
	} {
		if err := next(); err != nil {
			return err
		}
		r.env.Config.Hooks.Stepped(config.Resharding, i+1)
	}
	// A proposal may be lost with the leader of the metadata group. To repeat it is safe, as the first outcome wins.
	holds := func() bool { return r.shards.gate.State() == route.GateHolding }
	for p.propose(committed) != nil && sleep.For(p.ctx, peersEvery) && holds() {
	}
	return nil
}

// awaitShards returns when the new shards are served on all controllers, and have room for the copies.
func (r *resharder) awaitShards(p *participation) error {
	for since := time.Now(); sleep.For(p.ctx, reconcileEvery); {
		all, _ := r.callStep(p.ctx, p.Members, stepStatus, nil)
		switch {
		case !slices.ContainsFunc(p.Members, func(m cluster.Member) bool { return !all[m.ID].Ready }):
			return nil
		case slices.ContainsFunc(p.Members, func(m cluster.Member) bool { return all[m.ID].Evicting }):
			since = time.Now() // that controller gives up if it makes no progress
		case time.Since(since) > copyTimeout:
			return errors.New("the new shards did not start: see the logs")
		}
	}
	return context.Cause(p.ctx)
}
