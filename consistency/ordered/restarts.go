package ordered

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/ordered/group"
)

// If restarts have provably cost a group its quorum, it needs no operator. The last of two voters has every acknowledged
// write, and continues alone. Any other member may lack such writes, and would serve old values. Without a data directory it
// gives its items up, so that the group begins empty, as memcached does after a crash.

// proofHoldsFor is how long the proof must hold before a member acts on it. To a member that was cut off, a rolling restart
// looks the same, until the leader reaches it.
const proofHoldsFor = 2 * time.Second

// proof shows that restarts have cost the group its quorum.
type proof struct {
	restarted []MemberStatus
	since     time.Time
}

func (p *proof) names() []string { return namesOf(p.restarted) }

// updateProof sets e.proof. It may wait for peers.
func (e *Engine) updateProof() {
	restarted := e.quorumLostTo(e.provesRestart)
	if restarted == nil || e.cluster.Obsolete() {
		e.proof.Store(nil)
		return
	}
	next := &proof{restarted: restarted, since: time.Now()}
	if last := e.proof.Load(); last != nil {
		next.since = last.since
	}
	e.proof.Store(next)
}

// provesRestart reports whether the member with an id has certainly ended, given the live controller that has its name.
func (e *Engine) provesRestart(id uint64, successor members.Member) bool {
	// A successor that serves has found a leader. With shards, that says nothing about this group.
	groupGoesOn := successor.Ready && !e.cluster.Cluster().Sharded()
	return !groupGoesOn && e.cluster.Cluster().HasRestarted(e.ctx, id, successor)
}

// heldProof returns the proof if it has held for long enough, and the group still has no leader. Otherwise it returns nil.
func (e *Engine) heldProof() *proof {
	p := e.proof.Load()
	if p == nil || time.Since(p.since) < proofHoldsFor || e.Status().Leaderless == 0 {
		return nil
	}
	return p
}

// LostQuorum reports whether restarts have provably cost the group its quorum.
func (e *Engine) LostQuorum() bool { return e.heldProof() != nil }

// IsLastOfTwo reports whether this member is one of two voters, and the other voter has provably restarted without its data.
func (e *Engine) IsLastOfTwo() bool {
	st := e.Status()
	return e.LostQuorum() && (st.Paired || st.ChangingPair)
}

// Ended reports whether this member is to give its items up: it has no data directory or a disposable one, restarts have
// provably cost the quorum, and no member can continue alone.
func (e *Engine) Ended() bool {
	p := e.heldProof()
	keepsItems := e.o.DataDir != "" && !e.o.DataIsDisposable
	if p == nil || keepsItems || e.IsLastOfTwo() {
		return false
	}
	st := e.Status()
	isOtherLiveVoter := func(m MemberStatus) bool {
		hasRestarted := slices.ContainsFunc(p.restarted, func(r MemberStatus) bool { return r.ID == m.ID })
		return m.Voter && m.ID != e.ident.ID && !hasRestarted
	}
	peerMayContinue := st.Voters == 2 && slices.ContainsFunc(st.Members, isOtherLiveVoter)
	return !peerMayContinue
}

// ContinueAlone gives the group its quorum back if IsLastOfTwo, and otherwise does nothing. It also does nothing while a read
// lease may run, so the caller repeats it. A failure of the disk stops the controller.
func (e *Engine) ContinueAlone() {
	p := e.heldProof()
	if p == nil {
		return
	}
	_ = e.do(e.ctx, func(c *group.Core) error {
		switch st := c.Status(); {
		case c.MayForce() != nil:
		case st.Paired:
			e.log.Warn("the other voter has restarted without its data: continuing here, with all writes", zap.Strings("restarted", p.names()))
			e.proof.Store(nil)
			return e.stopIfFailed(c.Force())
		case st.ChangingPair:
			e.proof.Store(nil) // it does not hold for the changed group
			return e.stopIfFailed(c.CommitChange())
		}
		return nil
	})
}

// outliveRestarts acts on the proof in a cluster with one shard. With several shards, the controller does that.
func (e *Engine) outliveRestarts() {
	p := e.heldProof()
	switch {
	case p == nil, e.sharded(), e.cluster.IsMetadata():
	case e.IsLastOfTwo():
		e.ContinueAlone()
	case e.Ended() && e.enoughToBootstrap():
		e.givenUp.Store(true)
		e.mustStop(fmt.Errorf("%w: too many controllers have restarted without their data (%s), and the items here may be outdated",
			cluster.ErrEnded, strings.Join(p.names(), ", ")))
	}
}

// enoughToBootstrap reports whether as many controllers run as a new cluster needs. Until then nothing is gained by giving
// the items up, and an operator can still recover the cluster.
func (e *Engine) enoughToBootstrap() bool {
	ctx, cancel := context.WithTimeout(e.ctx, time.Second)
	defer cancel()
	return len(e.cluster.Cluster().RespondingNames(ctx)) >= e.o.Expect
}
