package gossip

import (
	"cmp"
	"math/bits"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/sketch"
)

// peer is another member.
type peer struct {
	id        uint64
	name      string
	alive     bool // according to membership gossip
	neighbour bool

	lastDigest   time.Duration // of the last digest; 0 never
	ready        bool
	missesPeer   bool   // it receives nothing from some live members
	slow         bool   // its backend is overloaded
	offset       offset // of its clock to this member's
	steady       offset // of its steady clock; unknown for earlier releases
	time         int64  // its clock, in the last digest
	node         uint16 // the bits of its clock
	vv           map[uint64]peerAck
	hash         uint64 // of vv
	reportedHash uint64 // the hash that it sent
	cell         sketch.Cell
	floor        attune.Version
	horizon      attune.Version

	cursor    uint64 // position in the ring of the next update to send
	full      bool   // it needs a full digest
	digestDue bool   // it is to be sent a digest once the journal has been written
	asked     time.Duration
	// disconnected: this member closed the connections to it since its last digest.
	disconnected bool
	// answered: the peer sent a full digest since this member was last absent; caughtUp:
	// all changes that the digest named have arrived here.
	answered, caughtUp bool
	// resend are the origins whose updates do not reach it. Until the given time it is sent
	// all updates of theirs that it has not acknowledged, and before position resendTo no
	// others.
	resend   map[uint64]time.Duration
	resendTo uint64
	tries    int // since it was first stuck, or made progress
}

// peerAck is how many updates of an origin a peer has acknowledged.
type peerAck struct {
	seq   uint64
	moved time.Duration
}

// member is one of the cluster, this one or another.
type member struct {
	id    uint64
	name  string
	alive bool
}

// setMembers sets the other members of the cluster. A controller that left is no member, and
// tombstones are not kept for it. If it comes back it must reconcile first; see collector.
func (k *core) setMembers(ms []member) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.order = k.order[:0]
	for _, m := range ms {
		p := k.peers[m.id]
		if p == nil {
			p = &peer{id: m.id, vv: make(map[uint64]peerAck), resend: make(map[uint64]time.Duration), full: true}
			k.peers[m.id] = p
		}
		p.name = m.name
		if p.alive != m.alive {
			p.alive, p.full = m.alive, true
		}
		k.order = append(k.order, m.id)
	}
	k.order = append(k.order, k.id)
	slices.Sort(k.order)
	for id := range k.peers {
		if _, known := slices.BinarySearch(k.order, id); !known {
			delete(k.peers, id)
		}
	}
	k.near = k.near[:0]
	for _, m := range ms {
		p := k.peers[m.id]
		if p.neighbour = k.adjacent(k.id, p.id); p.neighbour {
			k.near = append(k.near, p)
		}
	}
	slices.SortFunc(k.near, func(a, b *peer) int { return cmp.Compare(a.id, b.id) })
}

// adjacent reports whether two members are neighbours, which exchange updates directly: in a
// large cluster those whose positions, by id, are a power of two apart.
func (k *core) adjacent(a, b uint64) bool {
	n := len(k.order)
	if n <= fullMesh {
		return true
	}
	i, known := slices.BinarySearch(k.order, a)
	j, also := slices.BinarySearch(k.order, b)
	if !known || !also {
		return false
	}
	d := uint(i-j+n) % uint(n)
	return bits.OnesCount(d) == 1 || bits.OnesCount(uint(n)-d) == 1
}
