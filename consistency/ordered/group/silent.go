package group

import (
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// This file has what a follower does about a leader that sends nothing, although no connection breaks. The report of silence may
// be wrong. So it only starts an ordinary election, whose votes respect the promises of read leases.

// watchLeader asks for a report if the leader goes silent.
func (c *Core) watchLeader() {
	if c.cfg.Watch != nil && c.soft.Lead != raft.None && !c.isLeader() {
		c.cfg.Watch(c.soft.Lead)
	}
}

// PeerSilent reports that a peer sends nothing, and does not answer pings. If it leads, this member stands for election at
// once. The pre-vote fails unless most members miss the leader. No request fails yet, as the leader may only have paused.
func (c *Core) PeerSilent(id uint64) {
	leads := id == c.soft.Lead
	if !leads && c.sender.Len(id) == 0 {
		return
	}
	c.silent = id
	c.placement.noteUnrest(c.now)
	if !leads || !c.conf.voter(c.cfg.ID) {
		return
	}
	_ = c.raft.ForgetLeader() // it fails only with Raft's own leases, which are not used
	if !c.self.leaving {
		_ = c.raft.Campaign() // on failure the election timeout applies
	}
}

// leaveSilent gives up the numbered writes that were sent to a silent leader, once it has a successor. The proxy repeats them.
// Other writes go on waiting, as only the former leader can tell their outcome.
func (c *Core) leaveSilent() {
	if c.silent == 0 || c.soft.Lead == raft.None {
		return
	}
	if c.silent != c.soft.Lead {
		for _, r := range c.sender.TakeFunc(c.silent, (*request).numbered) {
			c.fail(r, ErrUnknown)
		}
	}
	c.silent = 0
}

// notePreVote inspects another member's pre-vote while the leader is silent. That member may have ignored the pre-vote of this
// one, as it still had a leader. If it cannot win, this member asks again without waiting for a tick.
func (c *Core) notePreVote(m *pb.Message) {
	if c.silent != 0 && c.soft.RaftState == raft.StatePreCandidate && c.compareLog(m) > 0 {
		c.campaignAt = c.now
	}
}
