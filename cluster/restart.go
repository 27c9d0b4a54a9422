package cluster

import (
	"context"
	"slices"
	"time"
)

// A new controller under the name of a member does not prove that the member has ended: the member may be cut off, and the
// new controller may have its name by mistake, or as a replacement that its host name now leads to. So the addresses of former
// instances are kept, and compared. Only the operator can rule that out, by [Options.UniqueNames].

const (
	// maxFormers limits the former instances that are remembered.
	maxFormers = 1024
	// successorTimeout is how long a new instance may take to show that it runs.
	successorTimeout = time.Second
)

// former is an instance of a peer that the member table no longer lists.
type former struct {
	id        uint64
	gossip    string // ip:port
	wasMember bool   // it belonged to a cluster
	left      bool   // it has announced its exit
}

// noteFormerLocked remembers the instance in r, which is about to be replaced or dropped.
func (m *members) noteFormerLocked(r *record) {
	m.formers = slices.DeleteFunc(m.formers, func(f former) bool { return f.id == r.id })
	if len(m.formers) == maxFormers {
		// A controller that keeps restarting, and is never admitted, must not displace the members.
		i := max(slices.IndexFunc(m.formers, func(f former) bool { return !f.wasMember }), 0)
		m.formers = slices.Delete(m.formers, i, i+1)
	}
	m.formers = append(m.formers, former{id: r.id, gossip: r.gossip, wasMember: r.cluster != 0, left: r.leaves()})
}

// formerOf returns the former instance that had the replica with an id.
func (m *members) formerOf(replica uint64) (_ former, known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, f := range m.formers {
		if HasReplica(f.id, replica) {
			return f, true
		}
	}
	return former{}, false
}

// HasReplica reports whether a replica belongs to the controller with an id. With one shard, the two ids are equal.
func HasReplica(controller, replica uint64) bool {
	return ReplicaID(controller, IncarnationOf(replica)) == replica
}

// HasRestarted reports whether there is proof that the process with a replica has ended, and that successor, a live member
// with the same name and another id, runs in its place. It may wait a second for the successor.
func (c *Cluster) HasRestarted(ctx context.Context, replica uint64, successor Member) bool {
	if successor.Self {
		return true
	}
	if !c.hasUniqueName(successor) && !c.hasVacated(replica) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, successorTimeout)
	defer cancel()
	return c.Ping(ctx, successor.ID) == nil // gossip may be a rumour of an instance that is older than the replica
}

// hasUniqueName reports whether no other controller can run under the name of a peer. A peer with another Join may come from
// another set of unique names, such as a StatefulSet in another namespace.
func (c *Cluster) hasUniqueName(peer Member) bool {
	return c.o.UniqueNames && c.members.joinOf(peer.Name) == c.joinHash
}

// hasVacated reports whether the process with a replica has announced its exit, or a live controller has taken its address.
func (c *Cluster) hasVacated(replica uint64) bool {
	was, known := c.members.formerOf(replica)
	if !known {
		return false
	}
	return was.left || slices.ContainsFunc(c.Members(), func(m Member) bool { return m.Alive && m.Gossip == was.gossip })
}

// HasNewcomer reports whether a live peer waits to be admitted to a cluster.
func (c *Cluster) HasNewcomer() bool {
	return slices.ContainsFunc(c.Members(), func(m Member) bool { return m.Alive && !m.Self && m.Cluster == 0 })
}
