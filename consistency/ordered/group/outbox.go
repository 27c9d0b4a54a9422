package group

import (
	"slices"
	"time"

	"github.com/attunekv/attune/internal/transport/wire"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/ordered/machine"
)

const (
	// A frame of Raft messages, or of answers, is full once it exceeds this many bytes.
	raftBytes   = machine.MaxEntryBytes
	answerBytes = 1 << 20
	// ackSuppression is how long a follower suppresses duplicate acknowledgements. It is below the
	// heartbeat interval, after which a leader that missed the acknowledgement retries.
	ackSuppression = TickEvery / 5
	// commitDelay is how long a commit announcement may be deferred, if the follower waits for no
	// response and is sent nothing else.
	commitDelay = time.Millisecond
	// maxPiggybackBytes limits the answers that use the connection of an append to the same follower.
	maxPiggybackBytes = 4 << 10
	// largeEntry is the size in bytes from which an entry is sent in a frame of its own. The leader sends it from the
	// memory of its log, and the follower keeps the frame in its log, so neither makes a copy.
	largeEntry = 8 << 10
)

// outbox collects the frames of a turn, and omits messages that would only wake the receiver.
type outbox struct {
	frames  []outFrame // in order of creation, so that simulations are deterministic
	commits []commit   // one per follower
	acked   sentIndex  // the last acknowledgement
}

// outFrame collects the messages for one connection to a peer.
type outFrame struct {
	to    uint64
	class cluster.Class
	kind  byte
	body  []byte
	entry []byte // the data of a large entry, which follows body and ends the frame; else nil
}

func (f *outFrame) full() bool {
	size := len(f.body) + len(f.entry)
	return size > answerBytes || (f.kind == wire.FrameRaft && size > raftBytes)
}

// sentIndex is the position in the log that a message named, and when it was sent.
type sentIndex struct {
	to, term, index uint64
	at              time.Duration
}

// commit is a deferred empty append, which announces the commit index. at is when the first such append to that
// follower was deferred.
type commit struct {
	m  *pb.Message
	at time.Duration
}

// frame returns a frame that takes more messages, and follows all others of its kind. The pointer is valid until the
// next call.
func (o *outbox) frame(to uint64, class cluster.Class, kind byte) *outFrame {
	for i := len(o.frames) - 1; i >= 0; i-- {
		f := &o.frames[i]
		if f.to != to || f.class != class || f.kind != kind {
			continue
		}
		if f.full() || f.entry != nil {
			break
		}
		return f
	}
	o.frames = append(o.frames, outFrame{to: to, class: class, kind: kind})
	return &o.frames[len(o.frames)-1]
}

// add queues a message. An append with large entries is divided into several appends, as if Raft had sent them one
// after the other.
func (o *outbox) add(m *pb.Message, class cluster.Class) {
	if !slices.ContainsFunc(m.Entries, isLarge) {
		f := o.frame(m.GetTo(), class, wire.FrameRaft)
		f.body = appendMessage(f.body, m)
		return
	}
	part := pb.Message{Type: m.Type, To: m.To, From: m.From, Term: m.Term, LogTerm: m.LogTerm, Index: m.Index, Commit: m.Commit}
	for rest := m.Entries; len(rest) > 0; rest = rest[len(part.Entries):] {
		switch large := slices.IndexFunc(rest, isLarge); large {
		case 0:
			part.Entries = rest[:1]
			o.frames = append(o.frames, outFrame{m.GetTo(), class, wire.FrameRaft, encodeWithoutData(&part), rest[0].Data})
		case -1:
			part.Entries = rest
			o.add(&part, class)
		default:
			part.Entries = rest[:large]
			o.add(&part, class)
		}
		last := part.Entries[len(part.Entries)-1]
		part.Index, part.LogTerm = last.Index, last.Term
	}
}

func isLarge(e *pb.Entry) bool { return len(e.Data) >= largeEntry }

// duplicateAck reports whether m duplicates a recent acknowledgement. The leader announces each
// commit in an empty append. Acknowledging those, as Raft does, would double the messages of an
// up-to-date follower, and the wakeups of the leader.
func (o *outbox) duplicateAck(m *pb.Message, now time.Duration) bool {
	a := sentIndex{m.GetTo(), m.GetTerm(), m.GetIndex(), now}
	if m.GetReject() {
		a = sentIndex{} // the leader will probe from another index, and needs that response
	} else if w := o.acked; a.to == w.to && a.term == w.term && a.index <= w.index && a.at < w.at+ackSuppression {
		return true
	}
	o.acked = a
	return false
}

// deferCommit defers an empty append. Usually it carries only the commit index, which the next append
// has too. Under load this saves one message per entry for each follower without requests. Raft
// tolerates lost appends, so any of them may be dropped.
func (o *outbox) deferCommit(m *pb.Message, now time.Duration) bool {
	i := slices.IndexFunc(o.commits, func(w commit) bool { return w.m.GetTo() == m.GetTo() })
	empty := len(m.GetEntries()) == 0
	switch {
	case empty && i < 0:
		o.commits = append(o.commits, commit{m, now})
	case empty:
		o.commits[i].m = m
	case i >= 0:
		o.commits = slices.Delete(o.commits, i, i+1)
	}
	return empty
}

// flush calls send for each frame. It first adds the commit announcements that are due, or whose follower is sent a
// frame anyway. Answers use the connection of an append, unless they would queue behind the backlog of a follower
// that does not keep up.
func (o *outbox) flush(now time.Duration, keepsUp func(follower uint64) bool, send func(*outFrame)) {
	o.commits = slices.DeleteFunc(o.commits, func(w commit) bool {
		due := now >= w.at+commitDelay || slices.ContainsFunc(o.frames, func(f outFrame) bool { return f.to == w.m.GetTo() })
		if due {
			o.add(w.m, cluster.Log)
		}
		return due
	})
	for i := range o.frames {
		f := &o.frames[i]
		if f.kind == wire.FrameAnswer && len(f.body) <= maxPiggybackBytes && o.hasSmallAppend(f.to) && keepsUp(f.to) {
			f.class = cluster.Log
		}
		send(f)
	}
	clear(o.frames)
	o.frames = o.frames[:0]
}

func (o *outbox) hasSmallAppend(to uint64) bool {
	return slices.ContainsFunc(o.frames, func(f outFrame) bool { return f.to == to && f.class == cluster.Log && !f.full() })
}
