package cluster

// The engine of a cluster with one shard has the Port of shard 0. When the cluster gets a map, that engine goes on as a replica
// of shard 1: it is adopted. Its group keeps the ids that it has, which are those of the controllers.
//
// The controllers learn of the adoption at different times. So such a Port takes the frames of both shards all the time, and
// only the address on what it sends changes.

// Adopted stands for the incarnation of a replica that began as the only shard. Its [ReplicaID] is the id of its controller.
const Adopted = maxIncarnation + 1

// adoptedShard is the number that the only shard gets.
const adoptedShard = 1

// OpenOnlyShard opens the Port for the engine of a cluster with one shard. [Port.SetReplicas] adopts it. The caller closes it.
func (c *Cluster) OpenOnlyShard() (*Port, error) {
	p := newPort(c, 0, 0)
	p.callees[callLeave].Store(&callHandler{DefaultLimit, p.handleLeave})
	return c.ports.add(p)
}

// IsAdopted reports whether the engine on p began as the only shard, and is a replica of shard 1 by now.
func (p *Port) IsAdopted() bool { return p.shard == 0 && p.replicas.Load() != nil }

// ownIncarnation returns the incarnation of the local replica. It is 0 if the replicas are named by their controllers, and all
// controllers have one.
func (p *Port) ownIncarnation() uint16 {
	if p.IsAdopted() {
		return Adopted
	}
	return p.incarnation
}

// incarnationOf returns the incarnation of a replica of the shard.
func (p *Port) incarnationOf(replica uint64) uint16 {
	incarnation := IncarnationOf(replica)
	if incarnation == 0 {
		return Adopted
	}
	if p.Shard() == adoptedShard && (*p.replicas.Load())[replica] == Adopted { // the id of its controller is long
		return Adopted
	}
	return incarnation
}

// forFrame returns the Port for a frame of a kind that was sent to p. Without an address, that is the Port of the Cluster,
// which passes the kinds of engines on to the only shard.
func (p *Port) forFrame(kind byte) *Port {
	if p != p.cluster.Port || kind < MinKind || kind >= MinOwnKind {
		return p
	}
	if only := p.cluster.ports.all()[0]; only != nil {
		return only
	}
	return p
}

// forRequest is forFrame for calls and streams. An adopted replica takes none without an address, or it would admit a new
// controller to a cluster with one shard.
func (p *Port) forRequest(kind byte) *Port {
	if only := p.forFrame(kind); !only.IsAdopted() {
		return only
	}
	return p
}

// forAdopted returns the Port for what a replica in an incarnation sends to an adopted replica, or nil.
func (c *Cluster) forAdopted(from uint16) *Port {
	only := c.ports.all()[0]
	if only == nil || (from != Adopted && !only.IsAdopted()) { // it could not respond
		return nil
	}
	return only
}
