package cluster

// The engine of a cluster with one shard has the Bus of shard 0. When the cluster gets a map, that engine goes on as a replica
// of shard 1: it is adopted. Its group keeps the ids that it has, which are those of the controllers.
//
// The controllers learn of the adoption at different times. So such a Bus takes the frames of both shards all the time, and
// only the address on what it sends changes.

// incarnationOf returns the incarnation of a replica of the shard.
func (bus *Bus) incarnationOf(replica uint64) uint16 {
	incarnation := IncarnationOf(replica)
	if incarnation == 0 {
		return Adopted
	}
	if bus.Shard() == adoptedShard && (*bus.replicas.Load())[replica] == Adopted { // the id of its controller is long
		return Adopted
	}
	return incarnation
}

// forFrame returns the Bus for a frame of a kind that was sent to bus. Without an address, that is the Bus of the Cluster,
// which passes the kinds of engines on to the only shard.
func (bus *Bus) forFrame(kind byte) *Bus {
	if bus != bus.cluster.Bus || kind < MinKind || kind >= MinOwnKind {
		return bus
	}
	if only := bus.cluster.buses.all()[0]; only != nil {
		return only
	}
	return bus
}

// forRequest is forFrame for calls and streams. An adopted replica takes none without an address, or it would admit a new
// controller to a cluster with one shard.
func (bus *Bus) forRequest(kind byte) *Bus {
	if only := bus.forFrame(kind); !only.IsAdopted() {
		return only
	}
	return bus
}

// forAdopted returns the Bus for what a replica in an incarnation sends to an adopted replica, or nil.
func (c *Cluster) forAdopted(from uint16) *Bus {
	only := c.buses.all()[0]
	if only == nil || (from != Adopted && !only.IsAdopted()) { // it could not respond
		return nil
	}
	return only
}
