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

// A client whose commands went to another controller's replica may continue here only if this replica has all changes
// that the other replica had at that time. The other replica may be gone and cannot be asked. But each of its digests
// carried a version vector, and a time by its clock before which the vector has all of its changes. Once this replica
// covers that vector, it has all changes up to that time.

// maxCovered limits how many controllers are tracked. The one with the oldest time is dropped first.
const maxCovered = 64

// coverage records, for each other controller, the time up to which this replica has all changes of that controller's
// replica. It is nil without shards.
type coverage struct {
	state   *state.State
	until   map[uint64]int64  // by controller, in unix milliseconds of its clock
	pending map[uint64]moment // by replica: the oldest of its digests that is not covered
}

// moment is the version vector of a replica at a point in time.
type moment struct {
	time   int64
	vector map[uint64]peers.Ack
}

func newCoverage(st *state.State) *coverage {
	return &coverage{state: st, until: make(map[uint64]int64), pending: make(map[uint64]moment)}
}

// controllerOf returns the id of a replica's controller, which is the same for all incarnations of the replica.
func controllerOf(id uint64) uint64 { return cluster.ReplicaID(id, 0) }

// update advances the coverage with the newest digest of a peer. Under load a digest is never covered when it
// arrives, so an earlier digest stays pending until it is covered.
func (c *coverage) update(p *peers.Peer) {
	if c == nil || p.LastDigest == 0 {
		return
	}
	if earlier, ok := c.pending[p.ID]; ok && c.covers(earlier.vector) {
		c.raise(p.ID, earlier.time)
		delete(c.pending, p.ID)
	}
	if p.Hash != p.ReportedHash {
		return // a digest was lost, so p.Vector does not match p.VectorTime
	}
	if c.covers(p.Vector) {
		c.raise(p.ID, p.VectorTime)
		delete(c.pending, p.ID)
	} else if _, ok := c.pending[p.ID]; !ok {
		c.pending[p.ID] = moment{p.VectorTime, maps.Clone(p.Vector)}
	}
}

// close updates the coverage for the last time, for a peer that is no longer a member.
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

// raise advances the covered time of the controller of replica id.
func (c *coverage) raise(id uint64, time int64) {
	id = controllerOf(id)
	c.until[id] = max(c.until[id], time)
	if len(c.until) > maxCovered {
		oldest := slices.MinFunc(slices.Collect(maps.Keys(c.until)), func(a, b uint64) int { return cmp.Compare(c.until[a], c.until[b]) })
		delete(c.until, oldest)
	}
}

// CoveredUntil returns the time, in unix milliseconds of another controller's clock, before which this replica has
// all changes that the other controller's replica had. It returns 0 if no such time is known.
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

// Coverage returns the version vector, and the values of CoveredUntil for all controllers, including this one. In
// times, Origin is a controller and Seq its time. The times are valid for any replica that covers the vector.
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

// AdoptCoverage merges the times of a peer's Coverage. This replica must cover the vector that came with them.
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

// HeldBy reports whether all given members have acknowledged a version vector. It requests a digest from those that
// have not.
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
