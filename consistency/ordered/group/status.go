package group

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// Status describes one member of the group for operators.
type Status struct {
	Role     string // leader, follower, candidate, learner
	Leader   string // by name; empty if none is known
	Term     uint64
	Commit   uint64 // index known to be committed
	Applied  uint64 // index applied here
	Last     uint64 // index of the newest entry here
	LastTerm uint64 // term of the newest entry here
	LogBytes int64  // bytes of the entries in memory
	// ReceiptBytes is the memory of the receipts of numbered writes.
	ReceiptBytes int64
	Voters       int
	Formed       bool // bootstrap is complete
	Serving      bool // this replica is complete
	Fetching     bool // a snapshot is on its way, which will end Serving
	Members      []MemberStatus

	Pending    int           // requests not answered yet
	Leaderless time.Duration // how long no leader has been known; 0 if one is
	// Paired means that there is no leader, and this member is certainly one of two voters.
	Paired bool
	// ChangingPair is Paired, except that the other voter has proposed a change of members, and may have committed it.
	ChangingPair bool
	// MayBeRemoved means that the group has removed this member, or that a leader which is silent now has proposed that.
	MayBeRemoved bool

	Counts
}

// Counts are counters since the start.
type Counts struct {
	Completed  uint64 // requests answered, from this controller's clients and from peers
	Proposals  uint64 // log entries proposed here
	Records    uint64 // changes in the proposed entries
	Forwards   uint64 // requests sent to a leader
	Rounds     uint64 // read-index rounds
	Terms      uint64 // changes of role or leader
	Unanchored uint64 // sessions begun without a read index, at the sequential level
	Replayed   uint64 // numbered writes that this member, as the leader, has answered from their receipts
	Refused    uint64 // changes whose precondition failed when applied; 0 unless there is a bug
}

// Add adds the counters of another group of this controller. It leaves role, members and indexes unchanged.
func (st *Status) Add(o Status) {
	st.LogBytes += o.LogBytes
	st.ReceiptBytes += o.ReceiptBytes
	st.Pending += o.Pending
	st.Completed += o.Completed
	st.Proposals += o.Proposals
	st.Records += o.Records
	st.Forwards += o.Forwards
	st.Rounds += o.Rounds
	st.Unanchored += o.Unanchored
	st.Replayed += o.Replayed
	st.Refused += o.Refused
}

// HasQuorumWithout reports whether the members other than lost can elect a leader.
func (st *Status) HasQuorumWithout(lost []uint64) bool {
	majorityOf := func(votes func(MemberStatus) bool) bool {
		voters := slices.DeleteFunc(slices.Clone(st.Members), func(m MemberStatus) bool { return !votes(m) })
		left := slices.DeleteFunc(voters, func(m MemberStatus) bool { return slices.Contains(lost, m.ID) })
		return len(voters) == 0 || 2*len(left) > len(voters)
	}
	return majorityOf(func(m MemberStatus) bool { return m.Voter }) && majorityOf(func(m MemberStatus) bool { return m.WasVoter })
}

// MemberStatus describes a group member.
type MemberStatus struct {
	Name  string
	ID    uint64
	Voter bool
	// WasVoter means that a joint change is in progress, and that the member was a voter before it.
	WasVoter bool
	// Known only on the leader.
	Match     uint64
	Active    bool
	FarBehind bool // it is an active voter, and lacks entries that were applied here seconds ago
}

// Status returns this member's status.
func (c *Core) Status() *Status {
	b := c.raft.BasicStatus()
	st := &Status{
		Leader: c.nameOf(c.soft.Lead), Term: b.GetTerm(), Commit: b.GetCommit(), Applied: c.st.Applied, Last: c.lastIndex(),
		LogBytes: c.cfg.Store.Resident(), Voters: len(c.conf.GetVoters()), Formed: c.st.Formed, Serving: c.serving(),
		Pending: c.open.pending, Counts: c.counts, Fetching: c.snaps.fetching || c.snaps.installing(),
	}
	st.Refused, st.Replayed = c.cfg.Machine.Refused, c.decider.Replayed
	st.ReceiptBytes = int64(c.cfg.Machine.Receipts.Bytes())
	st.LastTerm, _ = c.cfg.Store.Term(st.Last)
	switch {
	case c.isLeader():
		st.Role = "leader"
	case !c.conf.voter(c.cfg.ID):
		st.Role = "learner"
	case c.soft.RaftState == raft.StateFollower:
		st.Role = "follower"
	default:
		st.Role = "candidate"
	}
	st.MayBeRemoved = c.self.removed || (c.soft.Lead == raft.None && c.removalPending())
	if c.soft.Lead == raft.None {
		st.Leaderless, st.Paired = c.now-c.since, c.paired()
		st.ChangingPair = c.changeOfPair() != nil
	}
	progress := make(map[uint64]tracker.Progress)
	c.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) { progress[id] = pr })
	for id, name := range c.st.Members {
		m := MemberStatus{Name: name, ID: id, Voter: c.conf.voter(id), WasVoter: slices.Contains(c.conf.GetVotersOutgoing(), id)}
		if pr, ok := progress[id]; ok {
			m.Match, m.Active = pr.Match, c.active(id, pr)
			probed := pr.Match > 0 || pr.State == tracker.StateSnapshot // a new leader does not know yet what it has
			m.FarBehind = c.isLeader() && m.Voter && m.Active && probed && pr.Match < c.retention.old
		}
		st.Members = append(st.Members, m)
	}
	slices.SortFunc(st.Members, func(a, b MemberStatus) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return st
}
