package sharding

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// If half of the voters of the metadata group restart without their data, it has lost its quorum for good. Once all
// controllers run, nothing is left to wait for, and the one with the longest log does what attune recover would.
//
// The last changes of the map may be lost then. At causal and eventual that does no harm, as no running controller has
// seen them. At the ordered levels a replica that they had replaced would serve old values. Such a replica has no quorum. So
// without data directories, the replicas without a quorum are first given up. With data directories an operator must decide.
// One must also if the cutover of a migration may be lost, and its source still has items.

// healTimeout bounds an attempt.
const healTimeout = 45 * time.Second

// forgetter is a [consistency.Group] that knows whether restarts have cost its quorum.
type forgetter interface {
	Forgotten() []string
	Advice() string
	LostQuorum() bool
	Ended() bool
	IsLastOfTwo() bool
	ContinueAlone()
}

// heal gives the metadata group its quorum back whenever that needs no operator, until the manager closes.
func (pl *planner) heal() {
	group, ok := pl.meta.Group.(forgetter)
	for ok && sleep.For(pl.ctx, time.Second) {
		if group.Forgotten() == nil {
			continue
		}
		m, _, err := pl.readMap()
		switch {
		case err != nil, m == nil:
		case hasOrderedKeys(m) && group.IsLastOfTwo(): // no change of the map is lost
			group.ContinueAlone()
		case !pl.allRun(m):
		case !hasOrderedKeys(m), group.Ended() && !pl.mayServeOldValues(m):
			pl.continueIfLongest(group.Forgotten())
		}
	}
}

// continueIfLongest forces a new cluster if this controller has the longest log of the metadata group.
func (pl *planner) continueIfLongest(restarted []string) {
	ctx, cancel := context.WithTimeout(pl.ctx, healTimeout)
	defer cancel()
	members, survivor, err := pl.metaSurvivor(ctx)
	if err != nil || survivor != pl.id {
		return
	}
	pl.env.Log.Warn("too many controllers have restarted without their data: continuing with the map of shards here", zap.Strings("restarted", restarted))
	if err := pl.continueWith(ctx, members, survivor); err != nil {
		pl.env.Log.Warn("the map of shards has no quorum yet", zap.Error(err))
	}
}

// mayServeOldValues reports whether a shard could serve outdated items if the cluster continued with m, which may
// lack the last changes.
func (pl *planner) mayServeOldValues(m *placement.Map) bool {
	live := peers.LiveMembers(pl.c)
	reports := pl.reports(pl.ctx, live)
	if len(reports) < len(live) {
		return true
	}
	for _, number := range m.Spaces.Numbers() {
		has := func(state placement.State) bool {
			return slices.ContainsFunc(m.Shards[number-1].Members(), func(s placement.Assignment) bool {
				return reports[s.ID].Of(number, s.Incarnation).State == state
			})
		}
		mayBeReplaced := !m.Space(number).Gossips() && has(placement.Stalled)
		hasItems := has(placement.Serving) || has(placement.Stalled)
		if mayBeReplaced || (hasItems && mayHaveCutOver(m, number)) {
			return true
		}
	}
	return false
}

// mayHaveCutOver reports whether a change that m lacks may have moved keys out of a shard. A cutover needs every controller to have
// completed the last step, so none can have happened while this controller's map names an earlier one.
func mayHaveCutOver(m *placement.Map, number int) bool {
	if m.Migration == nil || m.Migration.Step < migrateSyncTarget {
		return false
	}
	from, _ := m.Changing()
	return m.Space(number) == from
}

// mustGiveUp reports whether restarts have ended the group of a local replica. The planner begins its shard anew once no
// replica is left. mgr.mu is held.
func (mgr *Manager) mustGiveUp(rep *localReplica, sh *placement.Shard) bool {
	group, isOrdered := rep.sh.Group.(forgetter)
	meta, ok := mgr.meta.Group.(forgetter)
	chosenByOperator := sh.Survivor == rep.assignment.Incarnation
	if !isOrdered || !ok || rep.lost() || chosenByOperator || !mgr.live.Load() {
		return false
	}
	// Even the last of two replicas is outdated if the other one has continued alone, by a change of the map that is lost.
	return group.Ended() || (group.LostQuorum() && meta.Ended())
}

// hasOrderedKeys reports whether a keyspace is linearizable or sequential, or will be after the migration.
func hasOrderedKeys(m *placement.Map) bool {
	ordered := func(s placement.Space) bool { return !s.Gossips() }
	return slices.ContainsFunc(m.Spaces, ordered) || (m.Migration != nil && slices.ContainsFunc(m.Migration.Spaces, ordered))
}

// allRun reports whether a controller runs under each name in the map and in the metadata group. An absent one may have
// a newer map, and could not return to the new cluster with its data.
func (pl *planner) allRun(m *placement.Map) bool {
	listed := pl.c.Members()
	runs := func(name string) bool {
		return slices.ContainsFunc(listed, func(m members.Member) bool { return m.Name == name && m.Alive })
	}
	for _, holder := range m.Controllers() {
		if !runs(holder.Name) {
			return false
		}
	}
	for _, member := range pl.meta.Group.Status().Members {
		if !runs(member.Name) {
			return false
		}
	}
	return true
}

// advice returns what an operator must do if restarts have cost a local replica its quorum, or else "".
func (mgr *Manager) advice() string {
	for _, sh := range slices.AppendSeq([]*shard.Shard{mgr.meta}, mgr.table().Serving()) {
		if group, ok := sh.Group.(forgetter); ok && group.Advice() != "" {
			return group.Advice()
		}
	}
	return ""
}
