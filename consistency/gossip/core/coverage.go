package core

import (
	"cmp"
	"maps"
	"slices"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// A client whose commands went to another controller's replica may continue here only if this replica
// has all that the other one had then. If that one is gone, it cannot be asked. But each of its digests
// named a time by its clock, and its version vector at that time: once this replica covers the vector,
// it has everything up to that time.

// maxCovered bounds the controllers that are remembered. Those with the oldest times go first.
const maxCovered = 64

// coverage records up to which time this replica has all that others had. It is nil without shards.
type coverage struct {
	state   *state.State
	until   map[uint64]int64  // by controller, in unix milliseconds of its clock
	pending map[uint64]moment // by replica: the oldest of its digests that is not covered
}

// moment is what a replica had at a time.
type moment struct {
	time   int64
	vector map[uint64]peers.Ack
}

func newCoverage(st *state.State) *coverage {
	return &coverage{state: st, until: make(map[uint64]int64), pending: make(map[uint64]moment)}
}

// controllerOf identifies the controller of a replica, whose incarnations hand over to each other.
func controllerOf(id uint64) uint64 { return cluster.ReplicaID(id, 0) }

// update looks at the newest digest of a peer. Under load that is never covered when it arrives, so an
// earlier one is kept until it is.
func (c *coverage) update(p *peers.Peer) {
	if c == nil || p.LastDigest == 0 {
		return
	}
	if earlier, ok := c.pending[p.ID]; ok && c.covers(earlier.vector) {
		c.raise(p.ID, earlier.time)
		delete(c.pending, p.ID)
	}
	if p.Hash != p.ReportedHash {
		return // a digest was lost, so the vector is not that of its time
	}
	if c.covers(p.Vector) {
		c.raise(p.ID, p.Time)
		delete(c.pending, p.ID)
	} else if _, ok := c.pending[p.ID]; !ok {
		c.pending[p.ID] = moment{p.Time, maps.Clone(p.Vector)}
	}
}

// close takes a last look at a peer that is no member any more.
func (c *coverage) close(p *peers.Peer) {
	if c != nil {
		c.update(p)
		delete(c.pending, p.ID)
	}
}

func (c *coverage) covers(vector map[uint64]peers.Ack) bool {
	for origin, ack := range vector {
		if c.state.Seq(origin) < ack.Seq {
			return false
		}
	}
	return true
}

func (c *coverage) raise(id uint64, time int64) {
	id = controllerOf(id)
	c.until[id] = max(c.until[id], time)
	if len(c.until) > maxCovered {
		oldest := slices.MinFunc(slices.Collect(maps.Keys(c.until)), func(a, b uint64) int { return cmp.Compare(c.until[a], c.until[b]) })
		delete(c.until, oldest)
	}
}

// CoveredUntil returns the time, in unix milliseconds of another controller's clock, before which this
// replica has all that its replica had. It is 0 if none is known.
func (k *Core) CoveredUntil(controller uint64) int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.covered == nil {
		return 0
	}
	for _, p := range k.peers.Near {
		k.covered.update(p)
	}
	return k.covered.until[controllerOf(controller)]
}

// Coverage returns the version vector, and all values of CoveredUntil as pairs of controller and time,
// that of this member included. They hold for any replica that covers the vector.
func (k *Core) Coverage() (vector, times []wire.Dependency) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.covered != nil {
		times = append(times, wire.Dependency{Origin: controllerOf(k.id), Seq: uint64(k.clock.Now())})
		for id, time := range k.covered.until {
			times = append(times, wire.Dependency{Origin: id, Seq: uint64(time)})
		}
	}
	return k.state.Vector(), times
}

// AdoptCoverage takes the times of a peer's Coverage, whose vector this replica covers.
func (k *Core) AdoptCoverage(times []wire.Dependency) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.covered == nil {
		return
	}
	for _, t := range times {
		k.covered.raise(t.Origin, int64(t.Seq))
	}
}

// HeldBy reports whether each of some members has acknowledged a version vector.
func (k *Core) HeldBy(members []uint64, vector []wire.Dependency) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := true
	for _, id := range members {
		p := k.peers.ByID[id]
		if p == nil {
			return false
		}
		if p.LastDigest == 0 || slices.ContainsFunc(vector, func(d wire.Dependency) bool { return p.Has(d.Origin) < d.Seq }) {
			all = false
			requestDigest(k.net, p)
		}
	}
	return all
}
