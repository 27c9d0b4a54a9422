package cluster

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

// Bus connects the replicas of one shard: their frames, calls and streams have handlers of
// their own. The Bus that is part of the [Cluster] carries the calls between the controllers themselves.
// [Cluster.OpenOnlyShard], [Cluster.OpenMetadata] and [Cluster.OpenBus] open others.
//
// Replicas are named by their [ReplicaID], but on the Buses of shard 0 and of the metadata group by the id
// of their controller.
type Bus struct {
	cluster            *Cluster
	shard, incarnation uint16
	replicas           atomic.Pointer[map[uint64]uint16] // incarnations by controller; nil if ownIncarnation is 0
	attempt            uint16                            // see Cluster.OpenMetadata
	retired            atomic.Bool
	left               sync.Map // by replica id, its departure

	frames    [256]atomic.Pointer[frameHandler]
	callees   [256]atomic.Pointer[callHandler]
	streamers [256]atomic.Pointer[streamHandler]
	onDown    atomic.Pointer[func(id uint64, class Class)]
	onSilent  atomic.Pointer[func(id uint64)]
	onChange  atomic.Pointer[func()]

	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	mu      sync.RWMutex // held for reading while a frame is handled
	closed  bool         // guarded by mu
	running sync.WaitGroup
}

// MinOwnKind is the first kind of calls and streams between controllers themselves, on the Bus of
// shard 0. Engines use the kinds below.
const MinOwnKind = 8 * MinKind

// buses are the open Buses, except that of the Cluster. That of the only shard stays at 0 when it is adopted.
type buses struct {
	mu      sync.Mutex                      // for stores to byShard
	byShard atomic.Pointer[map[uint16]*Bus] // the map is replaced, never changed
	longIDs sync.Map                        // see noteID
}

func newBuses() *buses {
	bs := new(buses)
	bs.byShard.Store(&map[uint16]*Bus{})
	return bs
}

// all returns the buses by shard. The caller must not modify the result.
func (bs *buses) all() map[uint16]*Bus { return *bs.byShard.Load() }

func (bs *buses) add(bus *Bus) (*Bus, error) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	all := maps.Clone(bs.all())
	if all[bus.shard] != nil {
		return nil, fmt.Errorf("shard %d has a replica here already", bus.shard)
	}
	all[bus.shard] = bus
	bs.byShard.Store(&all)
	return bus, nil
}

func (bs *buses) remove(bus *Bus) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if all := maps.Clone(bs.all()); all[bus.shard] == bus {
		delete(all, bus.shard)
		bs.byShard.Store(&all)
	}
}

// noteID remembers a controller id that is too long to fit into a replica id. Data directories of the first release
// have such ids.
func (bs *buses) noteID(controller uint64) {
	if controller > shortMask {
		bs.longIDs.LoadOrStore(controller&shortMask, controller)
	}
}

// isOnlyShard reports whether bus is the Bus of a cluster with one shard. Then leaving, closing and readiness of its
// engine apply to the whole controller.
func (bus *Bus) isOnlyShard() bool { return bus.Shard() == 0 && !bus.cluster.Sharded() }

// Obsolete reports whether no controller needs the engine on bus. That is the case for an only shard that was not adopted
// although its cluster has a map, for the metadata group of a cluster that has none, and for a retired shard.
func (bus *Bus) Obsolete() bool {
	return bus.retired.Load() || (bus.Shard() == 0) == bus.cluster.Sharded()
}

// Retire records that the shard has no keys any more, and all of its replicas are closed.
func (bus *Bus) Retire() { bus.retired.Store(true) }

// Shard returns the number of the shard.
func (bus *Bus) Shard() uint16 {
	if bus.IsAdopted() {
		return adoptedShard
	}
	return bus.shard
}

// IsMetadata reports whether bus is the Bus of [Cluster.OpenMetadata].
func (bus *Bus) IsMetadata() bool { return bus.shard == metadataShard }

// Cluster returns the cluster that bus belongs to.
func (bus *Bus) Cluster() *Cluster { return bus.cluster }

// Reconnect calls [Cluster.Reconnect] for the controller of a replica.
func (bus *Bus) Reconnect(id uint64) { bus.cluster.Reconnect(bus.controller(id)) }

// controller returns the id of the controller that has a replica.
func (bus *Bus) controller(id uint64) uint64 {
	if bus.ownIncarnation() == 0 {
		return id
	}
	if long, ok := bus.cluster.buses.longIDs.Load(id & shortMask); ok {
		return long.(uint64)
	}
	return id & shortMask
}

// OnChange registers the function that is called after a change of the members, on a
// goroutine of this package and without any lock. Changes in quick succession may cause
// one call.
func (bus *Bus) OnChange(fn func()) { bus.onChange.Store(&fn) }

// OnDown registers the function that is called when a connection to a peer broke or could
// not be established, so that frames of that class may be lost. It is called without any
// lock, on the goroutine that sends to that peer, and blocks it.
func (bus *Bus) OnDown(fn func(id uint64, class Class)) { bus.onDown.Store(&fn) }

// down calls the function registered with OnDown.
func (bus *Bus) down(controller uint64, class Class) {
	fn, id := bus.onDown.Load(), bus.replicaAt(controller)
	if fn != nil && id != 0 && bus.ctx.Err() == nil {
		(*fn)(id, class)
	}
}

// replicaAt returns the id of a controller's replica, or 0 if it has none.
func (bus *Bus) replicaAt(controller uint64) uint64 {
	incarnations := bus.replicas.Load()
	if incarnations == nil {
		return controller
	}
	incarnation := (*incarnations)[controller]
	if incarnation == 0 {
		return 0
	}
	return ReplicaID(controller, incarnation)
}

// begin reports whether a handler may run. If so, the caller calls bus.running.Done afterwards.
func (bus *Bus) begin() bool {
	bus.mu.RLock()
	defer bus.mu.RUnlock()
	if !bus.closed {
		bus.running.Add(1)
	}
	return !bus.closed
}

// unknownLimit is the longest accepted body of a kind without handler.
func (bus *Bus) unknownLimit() int {
	if bus.isOnlyShard() {
		return DefaultLimit
	}
	return MaxFrame // the replica may have left a moment ago
}

// handlerContext returns the context for a handler. It ends when bus closes, or after the caller's timeout, which is in
// milliseconds; 0 means no timeout.
func (bus *Bus) handlerContext(timeout uint32) (context.Context, context.CancelFunc) {
	if timeout == 0 {
		return bus.ctx, func() {}
	}
	return context.WithTimeout(bus.ctx, time.Duration(timeout)*time.Millisecond)
}

// IsAdopted reports whether the engine on bus began as the only shard, and is a replica of shard 1 by now.
func (bus *Bus) IsAdopted() bool { return bus.shard == 0 && bus.replicas.Load() != nil }

// ownIncarnation returns the incarnation of the local replica. It is 0 if the replicas are named by their controllers, and all
// controllers have one.
func (bus *Bus) ownIncarnation() uint16 {
	if bus.IsAdopted() {
		return Adopted
	}
	return bus.incarnation
}
