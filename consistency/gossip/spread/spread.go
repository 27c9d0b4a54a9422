// Package spread sends the updates in a member's ring to its peers. It sends each to the neighbours
// once ([Spreader.Flush]), and repairs losses from both sides:
//
//   - The sender retransmits what a peer's digests have not acknowledged after half a second, whatever
//     the origin (spread.go). That also relays updates around a broken link or a failed origin.
//   - The receiver requests the gaps that later updates reveal, which is faster (missing.go).
//
// frame.go encodes the frames. Updates that no ring has any more are left to package reconcile.
// A Spreader has no lock.
package spread

import (
	"maps"
	"slices"
	"time"

	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/resource/budget"
)

const (
	// StuckAfter is how long a peer may lack an update before the update is retransmitted. RelayFor is how long all
	// updates of that origin are then relayed to the peer. Relaying continues beyond that while the peer reports that
	// it receives nothing from some live members.
	StuckAfter = 500 * time.Millisecond
	RelayFor   = 5 * time.Second
)

// Spreader is one member's part in spreading updates.
type Spreader struct {
	// Busy reports whether new updates for a peer should stay in the ring for now. It may be nil.
	Busy func(to uint64) bool

	state *state.State
	peers *peers.Table
	net   wire.Network

	links   map[*peers.Peer]*link
	gaps    map[uint64]*gap   // by origin
	past    []wire.Dependency // the vector at pastAt
	pastAt  time.Duration
	flushed uint64        // ring position of the last Flush
	shared  []sharedFrame // the frames of the current Flush
	bodies  []byte        // the memory of frames, from scratch; nil between the calls of methods
	scratch budget.Scratch
	chosen  []uint32 // buffer of encode: ring positions, relative to the start of the frame
	stats   Stats
}

// Stats are metrics.
type Stats struct {
	Sent   uint64 // bytes of updates
	Resent uint64 // how often a retransmission to a peer was started
}

// link is the stream of updates to one peer.
type link struct {
	*peers.Peer
	cursor uint64 // position in the ring of the next update to send
	// resend holds the origins whose updates do not reach the peer. Until the given time, the peer is sent all their
	// updates that it has not acknowledged. Before position resendTo, it is sent no other updates.
	resend   map[uint64]time.Duration
	resendTo uint64
	tries    int // retransmissions since the peer last made progress
}

// New returns a Spreader of the updates of st.
func New(st *state.State, table *peers.Table, net wire.Network) *Spreader {
	return &Spreader{state: st, peers: table, net: net, links: make(map[*peers.Peer]*link), gaps: make(map[uint64]*gap)}
}

// Stats returns the metrics.
func (s *Spreader) Stats() Stats { return s.stats }

// link returns the link to p. A new link starts at the oldest update.
func (s *Spreader) link(p *peers.Peer) *link {
	l := s.links[p]
	if l == nil {
		l = &link{Peer: p, resend: make(map[uint64]time.Duration)}
		s.links[p] = l
	}
	return l
}

// Flush sends new updates to the neighbours, and returns how many there were. With wantAcks the
// frames ask for a digest at once, as a client waits for acknowledgements.
func (s *Spreader) Flush(wantAcks bool) int {
	now := s.state.Sendable()
	fresh := int(now - s.flushed)
	s.flushed = now
	for _, p := range s.peers.Near {
		if p.Reporting() {
			s.stream(s.link(p), wantAcks)
		}
	}
	s.forgetFrames()
	return fresh
}

// Unsent returns the position of the oldest update in the ring that has not been sent to all responsive neighbours.
func (s *Spreader) Unsent() uint64 {
	from, now := s.flushed, s.state.Clock.Mono()
	for _, p := range s.peers.Near {
		if l := s.links[p]; l != nil && responsive(p, now) {
			from = min(from, l.cursor)
		}
	}
	return from
}

// Relays reports whether a neighbour is being sent the updates of other origins.
func (s *Spreader) Relays() bool {
	if len(s.peers.Order) > peers.FullMesh {
		return true
	}
	for _, l := range s.links {
		for origin := range l.resend {
			if origin != s.state.ID {
				return true
			}
		}
	}
	return false
}

// stream sends a peer the updates in the ring that it needs.
func (s *Spreader) stream(l *link, wantAcks bool) {
	l.cursor = max(l.cursor, s.state.Ring.First())
	for l.cursor < s.state.Sendable() {
		if s.Busy != nil && s.Busy(l.ID) {
			if responsive(l.Peer, s.state.Clock.Mono()) {
				s.state.Wake()
			}
			return
		}
		f := s.nextFrame(l, wantAcks)
		if !f.empty() && !s.send(l.ID, f) {
			return // the connection is busy: the next flush continues
		}
		l.cursor = f.next
	}
}

// Tick retransmits and requests updates. It is called about every [peers.DigestEvery]. wantAcks is as
// for Flush.
func (s *Spreader) Tick(now time.Duration, wantAcks bool) {
	if now-s.pastAt >= StuckAfter {
		maps.DeleteFunc(s.links, func(p *peers.Peer, _ *link) bool { return s.peers.ByID[p.ID] != p })
		for _, p := range s.peers.Near {
			if responsive(p, now) {
				s.retransmit(s.link(p), now, wantAcks)
			}
		}
		s.past, s.pastAt = s.state.Vector(), now
	}
	s.askMissing(now)
}

// responsive reports whether the digests of p are recent enough to show what it lacks.
func responsive(p *peers.Peer, now time.Duration) bool {
	return p.Reporting() && now-p.LastDigest <= 2*peers.IdleEvery
}

// retransmit resends the updates that this member had at pastAt, and that the peer has not acknowledged.
func (s *Spreader) retransmit(l *link, now time.Duration, wantAcks bool) {
	maps.DeleteFunc(l.resend, func(_ uint64, until time.Duration) bool { return now > until && !l.MissesPeer })
	if s.net.Congested(l.ID) {
		return // the updates may merely be late, and copies would arrive later still
	}
	stuck := false
	for _, d := range s.past {
		ack := l.Vector[d.Origin]
		if d.Origin == l.ID || ack.Seq >= d.Seq || now-ack.Moved < StuckAfter || ack.Seq < s.state.Ring.Dropped(d.Origin) {
			continue
		}
		l.resend[d.Origin] = now + RelayFor
		stuck = true
	}
	switch {
	case !stuck:
		l.tries = 0
	case l.tries == 0:
		s.rewind(l)
	default:
		// The full retransmission did not help. The peer may be overloaded, or the network may lose many packets, so
		// only the first frame is sent until it has arrived. An exponential backoff would still be waiting when the
		// network works again.
		f := s.gather(l, s.resendFrom(l), wantAcks)
		if !f.empty() && s.send(l.ID, f) {
			l.tries++
		}
		s.forgetFrames()
	}
}

// rewind moves the cursor back, so that the next Flush resends all updates that did not reach the peer.
func (s *Spreader) rewind(l *link) {
	l.tries = 1
	l.resendTo = max(l.resendTo, l.cursor)
	l.cursor = s.resendFrom(l)
	s.stats.Resent++
	s.state.Wake()
}

// resendFrom returns a position in the ring before which the peer needs no update. The ring may have millions of them.
func (s *Spreader) resendFrom(l *link) uint64 {
	from := max(l.resendTo, s.state.Ring.First())
	for origin := range l.resend {
		from = min(from, s.find(origin, l.Has(origin)+1))
	}
	return from
}

// find is [state.Ring.Find], without the search if the update has not arrived.
func (s *Spreader) find(origin, seq uint64) uint64 {
	if seq > s.state.Seq(origin) {
		return s.state.Ring.Next()
	}
	return s.state.Ring.Find(origin, seq)
}

// OnDigest is called when p has acknowledged more updates of the origins in grown. If only the first frame of their
// updates was being retransmitted, the rest is sent now.
func (s *Spreader) OnDigest(p *peers.Peer, grown []uint64) {
	l := s.links[p]
	if l == nil || !slices.ContainsFunc(grown, func(origin uint64) bool { _, stuck := l.resend[origin]; return stuck }) {
		return
	}
	if l.tries > 1 {
		s.rewind(l)
	} else {
		l.tries = 0
	}
}
