package cluster

import (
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
