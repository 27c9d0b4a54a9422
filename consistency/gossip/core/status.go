package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/collect"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/reconcile"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/gossip/spread"
	"github.com/attunekv/attune/consistency/gossip/state"
)

// Status is one member's view of its cluster, and the metrics of its parts.
type Status struct {
	Written uint64        // local updates
	Waiting int           // Calls that wait for acknowledgements
	Skew    time.Duration // how far the median of all clocks is ahead of this clock
	Cell    sketch.Cell   // the first cell of the sketch
	Peers   []PeerStatus  // sorted by name

	FarBehind bool // this member lacks updates that a peer has had for seconds

	State     state.Stats
	Spread    spread.Stats
	Reconcile reconcile.Stats
	Collect   collect.Stats
}

// PeerStatus is another member as this one sees it.
type PeerStatus struct {
	ID     uint64
	Name   string
	Alive  bool
	Ready  bool
	Heard  time.Duration // time since its last digest; negative if none has arrived
	Lag    uint64        // changes here that it has not acknowledged
	Behind uint64        // changes that it has and this member lacks
	Equal  bool          // it has identical data
	Offset time.Duration // how far its clock is ahead of this clock
}

// Status describes this member and its peers.
func (k *Core) Status() Status {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.Mono()
	st := Status{
		Written: k.state.Written(), Waiting: len(k.acks.queue), Skew: k.skew, Cell: k.state.Cell(), FarBehind: k.farBehind(),
		State: k.state.Stats(), Spread: k.spread.Stats(), Reconcile: k.rec.Stats(), Collect: k.gc.Stats(),
	}
	for _, p := range k.peers.ByID {
		ps := PeerStatus{ID: p.ID, Name: p.Name, Alive: p.Alive, Ready: p.Ready && p.Alive, Heard: -1, Offset: time.Duration(p.Offset.Most) * time.Millisecond}
		if p.LastDigest != 0 {
			ps.Heard = now - p.LastDigest
			for o, h := range p.Vector {
				if own := k.state.Seq(o); h.Seq > own {
					ps.Behind += h.Seq - own
				}
			}
			for o, own := range k.state.All() {
				if h := p.Has(o); h < own {
					ps.Lag += own - h
				}
			}
			ps.Equal = p.ReportedHash == k.state.Hash() && p.Cell == k.state.Cell()
		}
		st.Peers = append(st.Peers, ps)
	}
	slices.SortFunc(st.Peers, func(a, b PeerStatus) int { return cmp.Compare(a.Name, b.Name) })
	return st
}

// LacksSince reports whether another clock may have issued v after a time of this member's monotonic clock, and this member has
// received neither v nor a later version of that clock.
func (k *Core) LacksSince(v attune.Version, since time.Duration) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	node := uint64(v) % hlc.Nodes
	isReached := node == k.clock.Node || v <= k.state.NodeUse()[node]
	return !isReached && v.Millis() >= k.clock.At(since-k.state.MaxSkew)
}

// Origin is the id of the member that issued a version; 0 if its node bits match no member, or several.
func (k *Core) Origin(v attune.Version) (origin uint64) {
	const bits = hlc.Nodes - 1
	k.mu.Lock()
	defer k.mu.Unlock()
	if uint64(v)&bits == k.clock.Node {
		origin = k.id
	}
	for id, p := range k.peers.ByID {
		node := id & bits
		if p.LastDigest != 0 { // it may have chosen other bits after a collision
			node = uint64(p.Node)
		}
		if uint64(v)&bits != node {
			continue
		}
		if origin != 0 {
			return 0
		}
		origin = id
	}
	return origin
}

// Hash returns the hash of the version vector, as digests report it.
func (k *Core) Hash() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state.Hash()
}

// NameOf returns the name of a peer, or "" if id is no longer a peer.
func (k *Core) NameOf(id uint64) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.peers.Name(id)
}

// Expelled reports whether a member is absent, and tombstones are not kept for it.
func (k *Core) Expelled(id uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.gc.Expelled(id)
}
