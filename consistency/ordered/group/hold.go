package group

import (
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune/cluster"
)

// Each message wakes its receiver. So an append or an acknowledgement for which no request waits is *held*: it goes with the next
// frame to its receiver, or when it is due, and later ones join it meanwhile. Raft sees only a slow network.

const (
	// holdDelay is how long an append is held for a voter that no request waits for.
	holdDelay = 5 * time.Millisecond
	// commitDelay is how long an empty append, which announces a commit, is held otherwise.
	commitDelay = time.Millisecond
	// An append is sent once it has this many bytes, or entries.
	maxHeldBytes, maxHeldEntries = 64 << 10, 64
)

// holdsMessages reports whether entries and acknowledgements may be held in this group. The shared rounds of shards and sequential
// reads send no frame through the Core, so nothing would take them along.
func (c *Core) holdsMessages() bool { return !c.cfg.Sharded && !c.cfg.Sequential }

// appendDue returns when an append must be sent.
func (c *Core) appendDue(m *pb.Message) time.Duration {
	to, isEmpty := m.GetTo(), len(m.Entries) == 0
	mayLag := c.holdsMessages() && c.mayVouch() && c.conf.voter(to)
	switch {
	case mayLag && (isEmpty || !c.awaits(to)):
		return c.now + holdDelay
	case isEmpty:
		return c.now + commitDelay
	}
	return c.now
}

// awaits reports whether requests wait for a follower to log the new entries. One follower suffices for the commit: one that
// gets vouched answers, or else the quickest.
func (c *Core) awaits(follower uint64) bool {
	isQuickest := c.reads.quickest == follower || c.reads.quickest == 0
	if isQuickest && len(c.vouching.planned) == 0 {
		return true
	}
	return c.anyWaiter(func(r *request) bool { return r.from == follower })
}

// holdAck queues an acknowledgement, unless it repeats one. If the leader does not wait for it, it is due at the next tick, which
// needs no timer of its own.
func (c *Core) holdAck(m *pb.Message) {
	if !c.out.duplicateAck(m, c.now) {
		c.out.hold(m, c.nextTick)
	}
	unawaited := c.vouching.unawaited
	mayWait := !m.GetReject() && m.GetTerm() == unawaited.term && m.GetIndex() <= unawaited.index
	if !mayWait {
		c.out.hurry(m.GetTo()) // also for a duplicate, as the original may still be held
	}
}

// held is an append or an acknowledgement that goes with the next frame to its receiver, or else at the time due.
type held struct {
	m     *pb.Message
	due   time.Duration
	bytes int // of its entries
}

func (h *held) full() bool { return h.bytes >= maxHeldBytes || len(h.m.Entries) >= maxHeldEntries }

// absorb merges the next message for the same peer into h, and reports whether that was possible.
func (h *held) absorb(m *pb.Message) bool {
	isAlike := m.GetType() == h.m.GetType() && m.GetTerm() == h.m.GetTerm() && !m.GetReject() && !h.m.GetReject()
	hasEntries := len(h.m.Entries) > 0
	switch {
	case !isAlike || h.full():
		return false
	case hasEntries && m.GetIndex() == lastOf(h.m):
		h.m.Entries = append(h.m.Entries, m.Entries...)
		h.m.Commit = m.Commit
	case !hasEntries && (m.GetType() == pb.MsgApp || m.GetIndex() >= h.m.GetIndex()):
		h.m = m
	default:
		return false
	}
	return true
}

// lastOf returns the index at which an append ends.
func lastOf(m *pb.Message) uint64 { return m.GetIndex() + uint64(len(m.Entries)) }

// hold queues an append or an acknowledgement, to be sent by the time due.
func (o *outbox) hold(m *pb.Message, due time.Duration) {
	m.To = new(m.GetTo())              // it may point into a message of the inbox, which is reused
	m.Entries = slices.Clip(m.Entries) // the array belongs to Raft
	h := o.heldFor(m.GetTo())
	switch {
	case h == nil:
		o.held = append(o.held, held{m: m, due: due})
		h = &o.held[len(o.held)-1]
	case !h.absorb(m):
		o.release(h.m)
		*h = held{m: m, due: due}
	}
	h.due = min(h.due, due)
	h.bytes += dataBytes(m.Entries)
}

// heldFor returns the message that is held for a peer, or nil.
func (o *outbox) heldFor(to uint64) *held {
	for i := range o.held {
		if o.held[i].m.GetTo() == to {
			return &o.held[i]
		}
	}
	return nil
}

// hurry makes the message due that is held for a peer, if there is one.
func (o *outbox) hurry(to uint64) {
	if h := o.heldFor(to); h != nil {
		h.due = 0
	}
}

// releaseDue queues the held messages that are due, or whose peer is sent a frame anyway.
func (o *outbox) releaseDue(now time.Duration) {
	o.held = slices.DeleteFunc(o.held, func(h held) bool {
		hasCompany := slices.ContainsFunc(o.frames, func(f outFrame) bool { return f.to == h.m.GetTo() })
		isDue := now >= h.due || h.full() || hasCompany
		if isDue {
			o.release(h.m)
		}
		return isDue
	})
}

// release queues a message that was held. Only appends carry values; they use their own connection, so that they do not delay
// heartbeats. Empty appends use it too, or a commit index would overtake its entries.
func (o *outbox) release(m *pb.Message) {
	if m.GetType() == pb.MsgApp {
		o.add(m, cluster.Log)
	} else {
		o.add(m, cluster.Control)
	}
}
