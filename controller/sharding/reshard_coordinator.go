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
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// progress is the coordinator's progress in an attempt, and in the migration that follows it.
type progress struct {
	items     int64                                 // that the migration is expected to copy
	migration atomic.Pointer[status.KeyspaceChange] // never nil
	ended     chan struct{}
	err       error // set before ended is closed
}

// start begins an attempt with this controller as coordinator. It returns when all controllers take
// part.
func (r *resharder) start(ctx context.Context, shards, replicas int) error {
	a, err := r.plan(ctx, shards, replicas)
	if err != nil {
		return err
	}
	f, err := r.shards.forecastAfter(ctx, a, "", dividing(r.env.InUse(), shards))
	if err == nil {
		err = f.check() // the map cannot be undone
	}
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
	c := &progress{items: int64(f.copies.Items), ended: make(chan struct{})}
	c.migration.Store(new(status.KeyspaceChange))
	r.progress.Store(c)
	r.running.Go(func() {
		defer close(c.ended)
		c.err = r.coordinate(p)
		if c.err != nil {
			return
		}
		if err := c.divide(p.manager, a, replicas); err != nil {
			c.err = fmt.Errorf("%w; that shard is in a map now, which rules out a return to release 0.10.0", err)
		}
	})
	return nil
}

// divide migrates the keys of the adopted shard to the shards of an attempt with so many replicas, and returns the outcome. It
// first waits until the cluster can make a change, which the operator may also have in mind if there is to be one shard.
func (c *progress) divide(mgr *Manager, a *attempt, replicas int) error {
	pl, shards := &mgr.planner, a.Shards
	pl.awaitSpareReplicas()
	if shards == 1 {
		return nil
	}
	id, err := pl.changeKeyspace(mgr.ctx, "", dividing(mgr.env.InUse(), shards))
	for err == nil && sleep.For(mgr.ctx, reconcileEvery) {
		m := mgr.table().Map
		last := pl.describeKeyspaces(m, pl.reports(mgr.ctx, peers.LiveMembers(mgr.c))).Last
		if last.ID == id {
			c.migration.Store(&last)
		}
		switch {
		case last.ID < id, last.ID == id && !last.Ended:
		case m.Spaces.Of(nil).First != shard.AdoptedNumber:
			return pl.reduceReplicas(m, a.Replicas, replicas)
		default:
			return errors.New(cmp.Or(last.Error, "another change has followed"))
		}
	}
	return cmp.Or(err, context.Cause(mgr.ctx))
}

// replicasDuringCopy is how many replicas the adopted shard keeps at least until its keys have migrated. The loss of one controller
// would otherwise take all items, or stop all commands.
const replicasDuringCopy = 3

// reduceReplicas gives up the replicas that m has only for the copy, unless an operator has chosen another number since.
func (pl *planner) reduceReplicas(m *placement.Map, duringCopy, replicas int) error {
	if m.Replicas == replicas || m.Replicas != duringCopy {
		return nil
	}
	if err := pl.setReplicas(pl.ctx, replicas); err != nil {
		return err
	}
	pl.awaitSpareReplicas()
	return nil
}

// awaitSpareReplicas returns when no shard has more replicas than it should, and all of them serve. It gives up when
// the map has not changed for copyTimeout.
func (pl *planner) awaitSpareReplicas() {
	var epoch uint64
	for since := time.Now(); time.Since(since) < copyTimeout && sleep.For(pl.ctx, reconcileEvery); {
		m, _, err := pl.readMap()
		if err != nil || m == nil {
			continue
		}
		if m.Epoch != epoch {
			epoch, since = m.Epoch, time.Now()
		}
		_, unfit := pl.participants(m, pl.reports(pl.ctx, peers.LiveMembers(pl.c)))
		hasSpare := func(number int) bool { return len(m.Shards[number-1].Assignments) > m.Wanted(number) }
		if unfit == nil && !slices.ContainsFunc(m.Spaces.Numbers(), hasSpare) {
			return
		}
	}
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
	a.Admission.Gen++ // an adopted replica lists the records of all shards, and must not take them for its orphans
	for _, m := range peers.LiveMembers(r.c) {
		a.Members = append(a.Members, members.Member{Name: m.Name, ID: m.ID})
	}
	if shards > 1 {
		replicas = max(replicas, min(replicasDuringCopy, len(a.Members)))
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
	change := p.migration.Load()
	st := &status.Resharding{Items: cmp.Or(change.Items, p.items), Copied: change.Copied, Waits: change.Waits}
	select {
	case <-p.ended:
		st.Ended, st.Evicted = true, p.migration.Load().Evicted
		if p.err != nil {
			st.Error = p.err.Error()
		}
	default:
	}
	return st
}

// coordinate takes all controllers through the steps, and returns nil when this one has adopted the shard. Otherwise it
// returns why the attempt was aborted.
func (r *resharder) coordinate(p *participation) error {
	if err := r.proposeCommit(p); err != nil {
		p.abort(err)
	}
	for !p.manager.live.Load() {
		if !sleep.For(p.ctx, outcomeEvery) {
			return context.Cause(p.ctx)
		}
	}
	return nil
}

// proposeCommit proposes the commit once all controllers are prepared for it. If it returns an error, it has not.
func (r *resharder) proposeCommit(p *participation) error {
	if err := r.awaitMap(p); err != nil {
		return err
	}
	r.env.Config.Hooks.Stepped(config.Resharding, 0)
	// A write that one controller has received may be executed by another, so all controllers hold commands before any
	// of them syncs.
	for i, step := range []string{stepHold, stepSync} {
		if _, err := r.callStep(p.ctx, p.Members, step, p.attempt); err != nil {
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

// awaitMap returns when all controllers have the first map.
func (r *resharder) awaitMap(p *participation) error {
	for began := time.Now(); sleep.For(p.ctx, reconcileEvery); {
		all, _ := r.callStep(p.ctx, p.Members, stepStatus, nil)
		switch {
		case !slices.ContainsFunc(p.Members, func(m members.Member) bool { return !all[m.ID].Ready }):
			return nil
		case time.Since(began) > copyTimeout:
			return errors.New("the metadata group did not start: see the logs")
		}
	}
	return context.Cause(p.ctx)
}
