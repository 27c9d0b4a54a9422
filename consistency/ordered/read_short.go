package ordered

import (
	"encoding/binary"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// With up to three voters the leader and one follower are a quorum, so a read-index round needs two
// messages, and not Raft. A message of the follower that was sent after the reads began names its term.
// If that is the leader's, neither of the two had voted for a later leader, so there was none. It proves
// nothing for other reads, which may have begun after it was sent.
//
//	reads on a follower   MsgReadIndex, with its term in LogTerm   MsgReadIndexResp
//	reads on the leader   MsgHeartbeat to one follower             MsgHeartbeatResp
//
// The Raft of a release without short rounds responds to both: it ignores LogTerm, and returns the
// context of a heartbeat.

// roundIDLen is the length of a round's id: its member and a number. Raft's own heartbeats have a
// shorter context.
const roundIDLen = 16

func isRoundOf(member uint64, id []byte) bool {
	return len(id) == roundIDLen && binary.LittleEndian.Uint64(id) == member
}

// confirmedBy reports whether this member leads, knows all committed entries, and is a quorum with a
// follower that is in a term.
func (c *core) confirmedBy(follower, term uint64) bool {
	st := c.raft.BasicStatus()
	return st.RaftState == raft.StateLeader && st.GetTerm() == term && c.st.term == term && !c.outdated &&
		len(c.conf.GetVoters()) <= 3 && len(c.conf.GetVotersOutgoing()) == 0 && c.voter(c.id) && c.voter(follower)
}

// beginShortRound sends the first message of a round, or reports that Raft must.
func (c *core) beginShortRound(id []byte) bool {
	st, m := c.raft.BasicStatus(), c.spare
	*m = message{term: st.GetTerm()}
	switch {
	case st.RaftState == raft.StateFollower && st.Lead != raft.None:
		m.address(pb.MsgReadIndex, c.id, st.Lead)
		c.spareEntry.Entry = pb.Entry{Data: id}
		m.LogTerm, m.Entries = &m.term, append(m.first[:0], &c.spareEntry.Entry)
	case c.confirmedBy(c.reads.quickest, m.term):
		m.address(pb.MsgHeartbeat, c.id, c.reads.quickest)
		m.Term, m.Context = &m.term, id
	default:
		return false
	}
	c.queueRaft(&m.Message, controlClass)
	return true
}

// shortRound handles a message of a short round, or reports that it is for Raft.
func (c *core) shortRound(m *message) bool {
	st, kind, from := c.raft.BasicStatus(), m.GetType(), m.GetFrom()
	current := m.GetTerm() == st.GetTerm() && !c.outdated
	switch {
	case kind == pb.MsgReadIndex && c.confirmedBy(from, m.GetLogTerm()):
		m.address(pb.MsgReadIndexResp, c.id, from)
		m.Term, m.LogTerm, m.Index, m.index = m.LogTerm, nil, &m.index, st.GetCommit()
		c.queueRaft(&m.Message, controlClass)
	case kind == pb.MsgReadIndexResp && current && len(m.Entries) == 1:
		c.readStates([]raft.ReadState{{Index: m.GetIndex(), RequestCtx: m.Entries[0].GetData()}})
	case kind == pb.MsgHeartbeat && current && isRoundOf(from, m.Context):
		m.address(pb.MsgHeartbeatResp, c.id, from)
		c.queueRaft(&m.Message, controlClass)
	case kind == pb.MsgHeartbeatResp && isRoundOf(c.id, m.Context):
		if c.confirmedBy(from, m.GetTerm()) {
			c.readStates([]raft.ReadState{{Index: st.GetCommit(), RequestCtx: m.Context}})
		}
	default:
		return false
	}
	return true
}
