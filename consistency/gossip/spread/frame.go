package spread

import (
	"slices"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// frame is an UPDATES frame. It has up to [wire.MaxBorrowed] bytes, for which the receiver reuses its memory, or else a
// single update. A large update has a frame to itself, so that neither the sender nor the receiver has to copy it.
type frame struct {
	body  []byte // nil if there is no update to send; valid until forgetFrames
	large []byte // the end of a large update, in the memory of the ring; it follows body
	next  uint64 // the ring position at which the next frame starts
}

func (f frame) empty() bool { return f.body == nil }

func (f frame) size() int { return len(f.body) + len(f.large) }

// sharedFrame is a frame that has only local updates. If all members are neighbours, each peer usually needs the same
// frames.
type sharedFrame struct {
	frame
	from  uint64 // the ring position at which it starts
	after uint64 // it lacks the updates up to this seq
}

// nextFrame returns the frame that starts at the cursor of l.
func (s *Spreader) nextFrame(l *link, wantAcks bool) frame {
	onlyLocal := len(s.peers.Order) <= peers.FullMesh && len(l.resend) == 0 && l.resendTo <= l.cursor
	if !onlyLocal {
		return s.gather(l, l.cursor, wantAcks)
	}
	has := l.Has(s.state.ID)
	for _, f := range s.shared {
		if f.from == l.cursor && f.after <= has {
			return f.frame
		}
	}
	f := s.gather(l, l.cursor, wantAcks)
	s.shared = append(s.shared, sharedFrame{f, l.cursor, has})
	return f
}

// gather encodes a frame of the updates that a peer needs: local updates, updates whose origin is not a neighbour of
// the peer, and updates that failed to reach the peer.
func (s *Spreader) gather(l *link, from uint64, wantAcks bool) frame {
	flags := byte(0)
	if wantAcks {
		flags = wire.WantDigest
	}
	return s.encode(from, flags, func(origin, seq, pos uint64) bool {
		if origin == l.ID || seq <= l.Has(origin) {
			return false
		}
		if _, stuck := l.resend[origin]; stuck {
			return true
		}
		return pos >= l.resendTo && (origin == s.state.ID || !s.peers.Adjacent(origin, l.ID))
	})
}

// encode builds a frame of the wanted updates, starting at ring position from.
func (s *Spreader) encode(from uint64, flags byte, wanted func(origin, seq, pos uint64) bool) frame {
	// The updates are measured first, so that the buffer grows at most once.
	var prev wire.Update
	size := 1 // the flags
	s.chosen = s.chosen[:0]
	to := from
	for ; to < s.state.Sendable(); to++ {
		u := s.state.Ring.At(to)
		if u.Data == nil || !wanted(u.Origin, u.Seq, to) {
			continue
		}
		isLarge := u.Size() >= state.LargeValue
		if isLarge && len(s.chosen) == 0 {
			return largeFrame(flags, u, to+1)
		}
		grown := size + wire.UpdateSize(prev, u)
		if isLarge || grown > wire.MaxBorrowed {
			break
		}
		s.chosen = append(s.chosen, uint32(to-from))
		size = grown
		prev = u
	}
	if len(s.chosen) == 0 {
		return frame{next: to}
	}
	if s.bodies == nil {
		s.bodies = s.scratch.Take()
	}
	start := len(s.bodies)
	s.bodies, prev = append(slices.Grow(s.bodies, size), flags), wire.Update{}
	for _, offset := range s.chosen {
		u := s.state.Ring.At(from + uint64(offset))
		s.bodies = wire.AppendUpdate(s.bodies, prev, u)
		prev = u
	}
	return frame{body: s.bodies[start:], next: to}
}

// largeFrame returns a frame of one update, which refers to the memory of its value. next is the position after it.
func largeFrame(flags byte, u wire.Update, next uint64) frame {
	head, large := wire.Update{Origin: u.Origin, Seq: u.Seq}, u.Data
	if u.Value != nil {
		head.Data, large = u.Data, u.Value
	}
	return frame{body: wire.AppendUpdate([]byte{flags}, wire.Update{}, head), large: large, next: next}
}

// forgetFrames releases the memory of all frames that were encoded since its last call.
func (s *Spreader) forgetFrames() {
	clear(s.shared)
	s.shared = s.shared[:0]
	if s.bodies != nil {
		s.scratch.Return(s.bodies)
		s.bodies = nil
	}
}

// send queues a frame for a peer, and reports whether the connection has accepted it.
func (s *Spreader) send(to uint64, f frame) bool {
	sent := s.net.SendJoined(to, cluster.Log, wire.FrameUpdates, f.body, f.large)
	if sent {
		s.stats.Sent += uint64(f.size())
	}
	return sent
}
