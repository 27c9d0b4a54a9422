package cluster

import (
	"maps"
	"slices"
	"time"

	"github.com/attunekv/attune/cluster/members"
)

// Members returns all known controllers, sorted by name, including this one and dead ones.
func (c *Cluster) Members() []members.Member { return c.members.All() }

// NextChange returns a channel that is closed at the next change of the members.
func (c *Cluster) NextChange() <-chan struct{} { return c.members.NextChange() }

// Member returns the controller with an id, dead or alive.
func (c *Cluster) Member(id uint64) (members.Member, bool) { return c.members.Find(id) }

// Condition returns the condition of a controller; it is zero for an unknown one.
func (c *Cluster) Condition(id uint64) members.Condition {
	if id == c.o.ID {
		own := c.identity.meta()
		return members.Condition{Alive: true, Ready: own.Ready, Zone: own.Zone}
	}
	return c.members.Condition(id)
}

// HasPeers reports whether another controller is known, dead or alive.
func (c *Cluster) HasPeers() bool { return c.members.HasPeers() }

// LeftAt returns when a controller announced its leaving. left is [members.Member.Left].
func (c *Cluster) LeftAt(id uint64) (at time.Time, left bool) { return c.members.LeftAt(id) }

// ReplacedAfterLeaving reports whether a controller had announced its leaving when another instance took its name. After
// a quick restart, that can happen before it is ever [members.Member.Left].
func (c *Cluster) ReplacedAfterLeaving(name string, id uint64) bool {
	return c.members.ReplacedAfterLeaving(name, id)
}

// HasNewcomer reports whether a live peer waits to be admitted to a cluster.
func (c *Cluster) HasNewcomer() bool {
	return slices.ContainsFunc(c.Members(), func(m members.Member) bool { return m.Alive && !m.Self && m.Cluster == 0 })
}

// Forget removes a dead member from the table of this controller now, and not after a day. An unknown name is no error.
func (c *Cluster) Forget(name string) error {
	gone, err := c.members.Drop(name)
	for _, id := range gone {
		c.links.remove(id)
	}
	return err
}

// SetReplicas sets the controllers that hold the shard, this one included, and their incarnations. Any
// other replica can send and gets responses, but is not a Member.
func (bus *Bus) SetReplicas(incarnations map[uint64]uint16) {
	incarnations = maps.Clone(incarnations)
	for id := range incarnations {
		bus.cluster.buses.noteID(id)
	}
	bus.replicas.Store(&incarnations)
	bus.cluster.members.Changed()
}

// Members returns the controllers that hold the shard, ordered by name, including this one and dead ones. Each has the
// id of its replica, and its Expect is at most the number of these members.
func (bus *Bus) Members() []members.Member {
	all := bus.cluster.Members()
	incarnations := bus.replicas.Load()
	if incarnations == nil {
		return all
	}
	held, unknown := all[:0], maps.Clone(*incarnations)
	for _, m := range all {
		if incarnation := (*incarnations)[m.ID]; incarnation != 0 {
			delete(unknown, m.ID)
			since := bus.cluster.members.AliveSince(m.ID)
			m.ID = ReplicaID(m.ID, incarnation)
			// A controller's leaving does not mean that a peer has the data of its replica: only the replica's own
			// announcement means that. A replica that keeps its data rejoins when its controller restarts.
			m.Left, m.Stopped, m.ForGood, m.Unheard = false, false, false, false
			if d, left := bus.left.Load(m.ID); left && d.(members.Departure).At.After(since) {
				m.Alive, m.Ready, m.Left = false, false, true
				m.Stopped, m.Died = d.(members.Departure).KeepsData, d.(members.Departure).At
			}
			held = append(held, m)
		}
	}
	// Gossip knows nothing of a controller that was cut off before this one started. Its replica must be listed
	// nevertheless, or tombstones would be collected without it.
	for _, id := range slices.Sorted(maps.Keys(unknown)) {
		held = append(held, members.Member{Name: bus.cluster.members.Describe(id), ID: ReplicaID(id, unknown[id]), Cluster: bus.cluster.Hash()})
	}
	for i := range held {
		held[i].Expect = min(held[i].Expect, len(held))
	}
	return held
}

// Member returns the controller that has the replica with an id, dead or alive.
func (bus *Bus) Member(id uint64) (members.Member, bool) {
	m, ok := bus.cluster.Member(bus.controller(id))
	m.ID = id
	return m, ok
}
