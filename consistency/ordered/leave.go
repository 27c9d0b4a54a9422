package ordered

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/internal/report/loss"
)

const (
	// leaveTimeout is how long Close waits for peers to take over. removalTimeout applies if this
	// member never returns: unless it is removed, it counts as a missing voter for ever.
	leaveTimeout   = 2 * time.Second
	removalTimeout = 30 * time.Second
	// leavePoll is the interval at which a member that stops checks whether it is still needed.
	leavePoll = 10 * time.Millisecond
)

// leave waits for peers to take over, and announces the stop. It returns an error if the items end with this process although
// a peer has come to take them.
func (e *Engine) leave() (lost error) {
	timeout, forget := leaveTimeout, e.o.DataDir == ""
	if e.forGood.Load() {
		timeout, forget = removalTimeout, true
	}
	copyEnds := time.Now().Add(loss.LastCopyTimeout)
	wasOnlyVoter := e.isOnlyVoter()
	left := e.awaitRelease(forget, timeout)
	awaited := e.awaitSecondVoter(copyEnds)
	promoted, _ := ask(e.ctx, e, func(c *group.Core) bool {
		c.StopPromoting()
		return (wasOnlyVoter || awaited) && !c.OnlyVoter()
	})
	if promoted { // the new voter has no quorum until this one is removed
		left = e.awaitRelease(forget, 2*leaveTimeout)
	}
	items := e.replica.Len()
	switch {
	case promoted:
	case awaited && e.hasUnfinishedPeer():
		lost = loss.ReportUnfinishedCopy(e.log, items)
	case e.hasLastCopy():
		loss.ReportLastCopy(e.log, items)
	}
	if !left && forget {
		e.log.Warn("stopping before the cluster has removed this controller: while it is a member (attune show), it counts as missing", zap.Duration("waited", timeout))
	}
	e.announceStop(forget)
	return lost
}

// announceStop tells the peers that this member stops. forget means that it does not return.
func (e *Engine) announceStop(forget bool) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	announce := e.cluster.Stop
	if forget {
		announce = e.cluster.Leave
	}
	_ = announce(ctx) // harmless if peers find out later
}

// awaitRelease returns true when the group no longer needs this member, and false after timeout. If forget is set, the member
// asks to be removed.
func (e *Engine) awaitRelease(forget bool, timeout time.Duration) bool {
	hadLearners := false // membership gossip may not list them yet
	for end := time.Now().Add(timeout); ; time.Sleep(leavePoll) {
		left, _ := ask(e.ctx, e, func(c *group.Core) bool { // the engine runs until this returns
			done, removed := c.Leave(forget)
			hadLearners = hadLearners || c.AwaitsLearners()
			e.gone = e.forGood.Load() && removed
			e.copying = c.Copying()
			return done
		})
		alone := !hadLearners && len(e.peers()) == 0 && !e.cluster.Cluster().HasNewcomer()
		if left || (alone && !e.forGood.Load()) {
			return true
		}
		if time.Now().After(end) {
			return false
		}
	}
}

// awaitSecondVoter keeps the only voter in its group while a peer joins it and copies the items, at most until end. It reports
// whether there was such a peer.
func (e *Engine) awaitSecondVoter(end time.Time) (awaited bool) {
	if !e.keepsItemsInMemory() || e.replica.Len() == 0 {
		return false
	}
	for e.isOnlyVoter() && e.hasJoiningPeer() {
		if !awaited {
			awaited = true
			loss.ReportWaitForCopy(e.log, e.replica.Len())
			e.loop.post((*group.Core).Stay) // a leader that leaves admits no member
		}
		if time.Now().After(end) {
			break
		}
		time.Sleep(leavePoll)
	}
	return awaited
}

// hasJoiningPeer reports whether a peer waits to be admitted, or is a learner that responds.
func (e *Engine) hasJoiningPeer() bool {
	copies := func(m MemberStatus) bool {
		peer, _ := e.cluster.Member(m.ID)
		return !m.Voter && (m.Active || peer.Alive)
	}
	return e.cluster.Cluster().HasNewcomer() || slices.ContainsFunc(e.currentMembers(), copies)
}

// hasUnfinishedPeer is hasJoiningPeer, but also counts peers that have failed meanwhile. One that was stopped does not count, as the
// whole cluster is being shut down then.
func (e *Engine) hasUnfinishedPeer() bool {
	unfinished := func(m MemberStatus) bool {
		peer, _ := e.cluster.Member(m.ID)
		return !m.Voter && !peer.Left
	}
	unadmitted := func(m members.Member) bool { return m.Cluster == 0 && !m.Left }
	return slices.ContainsFunc(e.cluster.Members(), unadmitted) || slices.ContainsFunc(e.currentMembers(), unfinished)
}

// currentMembers returns the members of the group. Those of Status may be a tick old.
func (e *Engine) currentMembers() []MemberStatus {
	members, _ := ask(e.ctx, e, func(c *group.Core) []MemberStatus { return c.Status().Members })
	return members
}

func (e *Engine) isOnlyVoter() bool {
	only, _ := ask(e.ctx, e, (*group.Core).OnlyVoter)
	return only
}

// keepsItemsInMemory reports whether this member has served a cluster with one shard, and has no data directory.
func (e *Engine) keepsItemsInMemory() bool {
	return e.o.DataDir == "" && !e.sharded() && !e.cluster.IsMetadata() && e.hasServed()
}

// hasLastCopy reports whether the items of a cluster with one shard end with this process.
func (e *Engine) hasLastCopy() bool {
	return e.keepsItemsInMemory() && (e.isOnlyVoter() || len(e.peers()) == 0)
}
