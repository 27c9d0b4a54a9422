package ordered

import (
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune/cluster"
)

// sendRaft queues a message for the end of the turn. Only appends carry values; they use their own
// connection, so that they do not delay heartbeats. Empty appends use it too, or a commit index
// would overtake its entries.
func (c *core) sendRaft(m *pb.Message) {
	class := cluster.Control
	switch m.GetType() {
	case pb.MsgApp:
		if c.deferCommit(m) || c.duplicateAppend(m) {
			return
		}
		class = cluster.Log
	case pb.MsgAppResp:
		if c.duplicateAck(m) {
			return
		}
	case pb.MsgSnap:
		c.snaps.announced(m, c.now)
	case pb.MsgPreVote, pb.MsgVote:
		c.keepVoteRequest(m)
		c.separate(0)
	case pb.MsgPreVoteResp, pb.MsgVoteResp, pb.MsgHeartbeatResp:
		c.separate(0)
	}
	c.queueRaft(m, class)
}

// separate has frames use the connection of their class in this turn, and for d after it. Behind
// appends they may be late, which must not look like a failed member or a lost request.
func (c *core) separate(d time.Duration) { c.separateUntil = max(c.separateUntil, c.now+d) }

func (c *core) queueRaft(m *pb.Message, class cluster.Class) {
	to := c.outTo(m.GetTo(), class, frameRaft)
	if to.body = appendMessage(to.body, m); len(to.body) > maxEntryBytes {
		c.sendOut(to)
	}
}

// ackSuppression is how long a follower suppresses duplicate acknowledgements. It is below the
// heartbeat interval, after which a leader that missed the acknowledgement retries.
const ackSuppression = tickEvery / 5

// sentIndex is the position in the log that a message named, and when it was sent.
type sentIndex struct {
	to, term, index uint64
	at              time.Duration
}

// duplicateAck reports whether m duplicates a recent acknowledgement. The leader announces each
// commit in an empty append. Acknowledging those, as Raft does, would double the messages of an
// up-to-date follower, and the wakeups of the leader.
func (c *core) duplicateAck(m *pb.Message) bool {
	a := sentIndex{m.GetTo(), m.GetTerm(), m.GetIndex(), c.now}
	if m.GetReject() {
		a = sentIndex{} // the leader will probe from another index, and needs that response
	} else if w := c.acked; a.to == w.to && a.term == w.term && a.index <= w.index && a.at < w.at+ackSuppression {
		return true
	}
	c.acked = a
	return false
}

// commitDelay is how long a commit announcement may be deferred, if the follower waits for no
// response and is sent nothing else.
const commitDelay = time.Millisecond

// commit is a deferred empty append, with the time at which the first one to that follower was
// deferred.
type commit struct {
	m  *pb.Message
	at time.Duration
}

// deferCommit defers an empty append. Usually it carries only the commit index, which the next append
// has too. Under load this saves one message per entry for each follower without requests. Raft
// tolerates lost appends, so any of them may be dropped.
func (c *core) deferCommit(m *pb.Message) bool {
	i := slices.IndexFunc(c.commits, func(w commit) bool { return w.m.GetTo() == m.GetTo() })
	empty := len(m.GetEntries()) == 0
	switch {
	case empty && i < 0:
		c.commits = append(c.commits, commit{m, c.now})
	case empty:
		c.commits[i].m = m
	case i >= 0:
		c.commits = slices.Delete(c.commits, i, i+1)
	}
	return empty
}

// sendCommits queues postponed commit announcements for followers that are sent something now, or
// whose announcement is due.
func (c *core) sendCommits() {
	c.commits = slices.DeleteFunc(c.commits, func(w commit) bool {
		to := w.m.GetTo()
		due := c.now >= w.at+commitDelay || c.hasOutput(func(o *outFrame) bool { return o.to == to })
		if due {
			c.queueRaft(w.m, cluster.Log)
		}
		return due
	})
}

// Up to maxPiggybackBytes bytes of responses are piggybacked on an append to the same follower, if
// that lags by at most maxPiggybackLag entries: responses must not queue behind the backlog of a
// slow follower.
const (
	maxPiggybackBytes = 4 << 10
	maxPiggybackLag   = 8
)

// piggybacks reports whether answers are piggybacked on an append of this turn.
func (c *core) piggybacks(answers *outFrame) bool {
	return answers.kind == frameAnswer && len(answers.body) <= maxPiggybackBytes &&
		c.hasOutput(func(o *outFrame) bool { return o.to == answers.to && o.class == cluster.Log }) && c.keepsUp(answers.to)
}

// hasOutput reports whether this turn has output in a matching frame.
func (c *core) hasOutput(matches func(*outFrame) bool) bool {
	for i := range c.out {
		if o := &c.out[i]; len(o.body) > 0 && matches(o) {
			return true
		}
	}
	return false
}

// keepsUp reports whether a follower is known to have nearly all of the log.
func (c *core) keepsUp(id uint64) (does bool) {
	last, _ := c.store.LastIndex() // never fails
	c.raft.WithProgress(func(other uint64, _ raft.ProgressType, pr trackerProgress) {
		does = does || other == id && pr.Match+maxPiggybackLag >= last
	})
	return does
}

// outTo returns this turn's outgoing frame for a peer, class and kind.
func (c *core) outTo(to uint64, class cluster.Class, kind byte) *outFrame {
	for i := range c.out {
		if o := &c.out[i]; o.to == to && o.class == class && o.kind == kind {
			return o
		}
	}
	c.out = append(c.out, outFrame{to: to, class: class, kind: kind})
	return &c.out[len(c.out)-1]
}

func (c *core) sendOut(o *outFrame) {
	body := o.body
	o.body = nil
	if len(body) == 0 {
		return
	}
	sent := c.send(o.to, o.class, o.kind, body)
	switch {
	case o.kind == frameAnswer:
		c.receiver.Answered(o.to, body, sent, c.now)
	case o.class == cluster.Log && !sent:
		c.raft.ReportUnreachable(o.to)
	}
}

// flushOut sends the frames of this turn.
func (c *core) flushOut() {
	c.receiver.SendLate(c.now, func(to uint64, body []byte) bool { return c.send(to, cluster.Calls, frameAnswer, body) })
	c.sendCommits()
	for i := range c.out {
		if o := &c.out[i]; c.piggybacks(o) {
			o.class = cluster.Log
		}
	}
	for i := range c.out {
		c.sendOut(&c.out[i])
	}
	c.out = c.out[:0]
}

// receiveRaft decodes the messages of a frame. stepRaft passes them to Raft once all frames of the
// turn are decoded.
func (c *core) receiveRaft(f *inFrame) {
	for data := f.body; len(data) > 0; {
		n, used := binary.Uvarint(data)
		if used <= 0 || n > uint64(len(data)-used) {
			return
		}
		m := c.spare
		if m.decode(data[used:used+int(n)], len(f.body), c.spareEntry) != nil {
			return
		}
		data = data[used+int(n):]
		if m.GetFrom() != f.from || m.GetTo() != c.id || raft.IsLocalMsg(m.GetType()) {
			continue
		}
		if !c.wanted(f.from) && !c.member(f.from) && len(c.conf.GetVoters()) > 0 {
			continue // a former member of a shard: this one must not vote for it
		}
		if c.shortRound(m) {
			continue
		}
		c.raftInbox, c.spare = append(c.raftInbox, &m.Message), new(message)
		if len(m.Entries) > 0 {
			c.spareEntry = new(entry)
		}
	}
}

// stepRaft passes the messages of this turn to Raft. Of the heartbeats of a peer, and of its
// responses to heartbeats, only the last is used: it includes those before it (a read index is
// confirmed by any later position). That does not only save work. A member that was partitioned or
// suspended finds hundreds of them in its socket, one for each round of reads. Each response would
// make the leader send it the whole missing log again, which kept leaders busy for seconds.
//
// A member whose backend is overloaded drops appends, which the leader sends again. It still
// responds, and votes.
func (c *core) stepRaft() {
	overloaded := len(c.raftInbox) > 0 && c.env.overloaded()
	for i, m := range c.raftInbox {
		c.raftInbox[i] = nil
		if t := m.GetType(); overloaded && (t == pb.MsgApp || t == pb.MsgSnap) {
			continue
		}
		switch m.GetType() {
		case pb.MsgSnap:
			c.snapshotAnnounced(m)
			continue
		case pb.MsgHeartbeat, pb.MsgHeartbeatResp:
			if slices.ContainsFunc(c.raftInbox[i+1:], func(o *pb.Message) bool {
				return o.GetType() == m.GetType() && o.GetFrom() == m.GetFrom() && o.GetTerm() >= m.GetTerm()
			}) {
				continue
			}
		}
		// A heartbeat's commit index never exceeds what this member has acknowledged.
		if last, _ := c.store.LastIndex(); m.GetType() == pb.MsgHeartbeat && m.GetCommit() > last {
			c.outdated = true
		}
		if c.outdated {
			continue
		}
		if m.GetType() == pb.MsgHeartbeatResp && c.reads.quickest == 0 && c.voter(m.GetFrom()) {
			c.reads.quickest = m.GetFrom()
		}
		c.noteAck(m)
		// An error means that the sender is not a member, or not yet: ignore the message.
		_ = c.raft.Step(m)
	}
	c.raftInbox = c.raftInbox[:0]
}
