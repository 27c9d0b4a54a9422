package ordered

import (
	"math/bits"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/attunekv/attune/cluster"
)

// Any message may be lost, with or without its connection. Raft sends an entry again after the next
// heartbeats, which takes four messages, and a vote after an election timeout, which takes seconds.
// So messages without a response are sent again on every tick. Large appends are not, and none over a
// congested connection: there they are only late, and copies would keep it congested.

const (
	// repeatBytes limits the bytes of log that are resent: more may still be in flight.
	repeatBytes = 64 << 10
	// cheapBytes is how much of that is resent on every tick. For more the interval doubles.
	cheapBytes = 4 << 10
	// slowFor is how long a connection counts as slow after a message was overdue.
	slowFor = time.Second
)

// repeat resends overdue messages.
func (c *core) repeat() {
	switch c.soft.RaftState {
	case raft.StateLeader:
		c.repeatAppends()
	case raft.StatePreCandidate, raft.StateCandidate:
		for _, m := range c.ballots {
			c.queueRaft(m, cluster.Control)
		}
	default:
		c.ballots = nil
	}
	c.askAgain()
}

// keepVoteRequest keeps a vote request for resending during its campaign.
func (c *core) keepVoteRequest(m *pb.Message) {
	c.ballots = append(slices.DeleteFunc(c.ballots, func(old *pb.Message) bool {
		return old.GetTerm() != m.GetTerm() || old.GetType() != m.GetType() || old.GetTo() == m.GetTo()
	}), m)
}

// repeatAppends serves responsive followers that have acknowledged nothing since the last tick: it
// resends the entries up to that tick, or the snapshot announcement.
func (c *core) repeatAppends() {
	last, _ := c.store.LastIndex() // never fails
	status := c.raft.BasicStatus()
	c.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr trackerProgress) {
		if id == c.id {
			return
		}
		p := c.path(id)
		match, sent := p.match, p.sent
		p.match, p.sent = pr.Match, last
		if pr.State == tracker.StateSnapshot {
			// A follower that has it acknowledges again; one still fetching ignores this.
			if snapMsg := c.snaps.announcements[id].m; snapMsg.GetTerm() == status.GetTerm() {
				c.queueRaft(snapMsg, cluster.Control)
			}
			return
		}
		if pr.Match != match || sent <= match || p.silent > unheardTicks {
			p.stalled = 0
			return
		}
		if c.separate(slowFor); c.env.congested(id) {
			return
		}
		limit := uint64(cheapBytes)
		if p.stalled++; p.stalled > 1 && bits.OnesCount(uint(p.stalled)) == 1 {
			limit = repeatBytes
		}
		term, err := c.store.Term(match)
		if err != nil {
			return // it needs a snapshot
		}
		entries, err := c.store.Entries(match+1, sent+1, limit)
		if err != nil || len(entries) == 0 || len(entries) == 1 && len(entries[0].GetData()) > int(limit) {
			return
		}
		c.queueRaft(&pb.Message{
			Type: pb.MsgApp.Enum(), From: new(c.id), To: new(id), Term: new(status.GetTerm()),
			Index: new(match), LogTerm: new(term), Entries: entries, Commit: new(status.GetCommit()),
		}, cluster.Log)
	})
}

// duplicateAppend reports whether m repeats an append that probably still waits for the connection.
// While Raft probes a follower, it sends up to a megabyte again after each heartbeat.
func (c *core) duplicateAppend(m *pb.Message) bool {
	last := &c.path(m.GetTo()).appended
	if last.term == m.GetTerm() && last.index == m.GetIndex() && c.now < last.at+slowFor && c.env.congested(m.GetTo()) {
		return true
	}
	*last = sentIndex{m.GetTo(), m.GetTerm(), m.GetIndex(), c.now}
	return false
}

// askAgain asks the receivers of overdue requests for their outcome.
func (c *core) askAgain() {
	c.sender.Ask(c.now, tickEvery, func(to uint64, body []byte) {
		c.separate(slowFor) // else the next question, too, overtakes the request and cancels it
		c.send(to, cluster.Calls, frameAsk, body)
	})
}

// receiveAsk resends answers, and rejects requests that never arrived here.
func (c *core) receiveAsk(f *inFrame) {
	c.separate(slowFor)
	term := uint64(0)
	if c.soft.RaftState == raft.StateLeader {
		term = c.raft.BasicStatus().GetTerm()
	}
	missed, again := c.receiver.Asked(f.from, f.body, term)
	for _, id := range missed {
		c.answer(&request{from: f.from, id: id}, 0, outcomeNotLeader)
	}
	to := c.outTo(f.from, cluster.Calls, frameAnswer)
	to.body = append(to.body, again...)
}
