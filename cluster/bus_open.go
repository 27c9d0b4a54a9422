package cluster

import (
	"context"
	"fmt"
)

// OpenBus opens the Bus of the local replica of a shard, whose number is at least 1. replicas maps each controller
// that holds the shard to the incarnation of its replica; see [Bus.SetReplicas]. The caller closes the Bus.
func (c *Cluster) OpenBus(shard uint16, replicas map[uint64]uint16) (*Bus, error) {
	bus := newBus(c, shard, replicas[c.o.ID])
	switch {
	case shard == adoptedShard && bus.incarnation == Adopted:
		bus.shard, bus.incarnation = 0, 0
	case shard == 0 || shard == metadataShard || bus.incarnation == 0 || bus.incarnation > maxIncarnation:
		bus.cancel()
		return nil, fmt.Errorf("no replica of shard %d in incarnation %d is possible", shard, bus.incarnation)
	}
	bus.callees[callLeave].Store(&callHandler{DefaultLimit, bus.handleLeave})
	bus.SetReplicas(replicas)
	return c.buses.add(bus)
}

// OpenMetadata opens the Bus of the engine that stores the placement of shards. Its members are
// all controllers, under their own ids. The caller closes it.
//
// Each attempt to reshard has a metadata group of its own, with the same members. attempt, unless it is 0, tells the
// groups apart: frames of another attempt, which the network may deliver late, are dropped.
func (c *Cluster) OpenMetadata(attempt uint16) (*Bus, error) {
	bus := newBus(c, metadataShard, 0)
	bus.attempt = attempt
	return c.buses.add(bus)
}

// OpenOnlyShard opens the Bus for the engine of a cluster with one shard. [Bus.SetReplicas] adopts it. The caller closes it.
func (c *Cluster) OpenOnlyShard() (*Bus, error) {
	bus := newBus(c, 0, 0)
	bus.callees[callLeave].Store(&callHandler{DefaultLimit, bus.handleLeave})
	return c.buses.add(bus)
}

func newBus(c *Cluster, shard, incarnation uint16) *Bus {
	p := &Bus{cluster: c, shard: shard, incarnation: incarnation}
	p.ctx, p.cancel = context.WithCancel(c.life.ctx)
	return p
}

// Close stops calling handlers, and waits for running ones. Handlers that wait for the caller must be unblocked first.
// In a cluster with one shard it calls [Cluster.Close].
func (bus *Bus) Close() error {
	if bus.isOnlyShard() {
		return bus.cluster.Close()
	}
	bus.cancel()
	bus.mu.Lock()
	bus.closed = true
	bus.mu.Unlock()
	bus.running.Wait()
	bus.cluster.buses.remove(bus)
	return nil
}

// SetReady calls [Cluster.SetReady] in a cluster with one shard. With several shards it does nothing, as the controller
// itself announces whether it serves clients.
func (bus *Bus) SetReady(ready bool) {
	if bus.isOnlyShard() {
		bus.cluster.SetReady(ready)
	}
}
