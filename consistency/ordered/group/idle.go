package group

import (
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune/internal/transport/protonum"
)

// An entry costs a sync at each member, so an idle leader proposes one only when an item expires. Until then its heartbeats
// carry the time, in fields that Raft does not use:
//
//	MsgHeartbeat      Index: the log clock. LogTerm: set if nothing changes between the entry Commit and that time
//	MsgHeartbeatResp  Index: the member's protocol number
//	MsgVoteResp       Index: the time of the voter's replica, if it grants the vote
//
// So the members still know the log clock, by which they count downtime, and report the remaining TTLs. A member that has missed
// the idle time has the whole log, and may be elected with a clock that is behind. Its voters keep it from undoing that time.

// olderPeerFor is how long the leader goes on with entries for a member of release 0.10.0, which has the time only from these.
const olderPeerFor = electionTicks * TickEvery

// idling is what a leader needs to leave its log idle.
type idling struct {
	skippedTo  int64         // the time to which this tick has skipped the log clock; 0 if it has not
	olderUntil time.Duration // see olderPeerFor
}

// owesTime reports whether some member needs an entry for the time, although no item expires. The first entry of a term has none.
func (c *Core) owesTime() bool {
	isLacking := c.clock.term != c.term || c.now < c.idling.olderUntil
	return isLacking && c.cfg.Machine.DependsOnTime() && c.decider.Idle(c.leaderTime())
}

// skipIdleTime advances the time of an idle leader's replica. It is called at each tick.
func (c *Core) skipIdleTime() {
	c.idling.skippedTo = 0
	if !c.leads() || !c.cfg.Machine.DependsOnTime() {
		return
	}
	now := c.leaderTime()
	allApplied := c.st.Applied == c.lastIndex() && len(c.inflight) == 0
	if allApplied && c.decider.Idle(now) && !c.hasProposal() {
		c.idling.skippedTo = now
		c.cfg.Machine.SkipTo(now)
		c.publish()
	}
}

// attachTime sets the fields above in a message that is about to be sent.
func (c *Core) attachTime(m *pb.Message) {
	switch m.GetType() {
	case pb.MsgHeartbeat:
		now := c.leaderTime()
		m.Index = new(uint64(now))
		if now == c.idling.skippedTo && m.GetCommit() == c.lastIndex() {
			m.LogTerm = new(uint64(1))
		}
	case pb.MsgHeartbeatResp:
		m.Index = new(uint64(protonum.Current))
	case pb.MsgVoteResp:
		if isGrantedVote(m) {
			m.Index = new(uint64(c.cfg.Machine.Now()))
		}
	}
}

// noteTime reads the fields above in a message that Raft is about to get.
func (c *Core) noteTime(m *pb.Message) {
	switch {
	case m.GetType() == pb.MsgHeartbeatResp && protonum.Number(m.GetIndex()) < protonum.IdleTime:
		c.idling.olderUntil = c.now + olderPeerFor
	case isGrantedVote(m) && m.GetTerm() == c.term:
		c.clock.keepAfter(int64(m.GetIndex()), c.mono())
	case m.GetType() != pb.MsgHeartbeat || m.Index == nil:
	case m.GetTerm() >= max(c.term, c.clock.heardIn):
		now := int64(m.GetIndex())
		c.followHeartbeat(m.GetTerm(), now)
		if m.LogTerm != nil && m.GetCommit() == c.st.Applied && !c.snaps.installing() {
			c.clock.term = m.GetTerm()
			c.cfg.Machine.SkipTo(now)
			c.publish()
		}
	}
}
