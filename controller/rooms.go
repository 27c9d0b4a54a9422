package controller

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/health"
	"github.com/attunekv/attune/internal/wire"
	"github.com/attunekv/attune/replica/room"
)

// Peers are asked for their rooms every roomsEvery. For newShardsFor after a change of the local shards they are asked
// every newShardsEvery, as they open theirs at about the same time.
const roomsEvery, newShardsFor, newShardsEvery = time.Second, 5 * time.Second, 100 * time.Millisecond

// ownRooms handles wire.CallRooms. The first room is the memory.
func (n *Node) ownRooms(context.Context, struct{}) ([]health.Room, error) {
	memory := health.Room{Controller: n.env.Config.Name, Limit: health.MemoryLimit, Size: n.env.InUse().MemoryLimit}
	var backends []health.Room
	for sh := range n.shards.Serving() {
		memory.Used += sh.Replica.Room.Usage()
		memory.Evicts = memory.Evicts || sh.Replica.Policy.EvictsFor(room.Memory)
		if !sh.Remote {
			memory.Shards = append(memory.Shards, sh.Number)
			continue
		}
		i := slices.IndexFunc(backends, func(r health.Room) bool { return r.Backend == sh.BackendName })
		if i < 0 {
			i, backends = len(backends), append(backends, n.emptyRoom(sh))
		}
		addShard(&backends[i], sh)
	}
	return append([]health.Room{memory}, backends...), nil
}

// emptyRoom describes the backend of a shard without its items.
func (n *Node) emptyRoom(sh *shard.Shard) health.Room {
	r := health.Room{Controller: n.env.Config.Name, Limit: room.Disk.String(), Backend: sh.BackendName}
	if fleet := n.storage.Backends[sh.BackendName].Fleet(); fleet != nil {
		r.Limit, r.Reported, r.Overflows = room.Servers.String(), sh.Replica.Room.ServersSize(), sh.Replica.Room.ServersEvicting()
		for _, s := range fleet.Servers() {
			r.Servers = append(r.Servers, health.Server{Addr: s.Addr, Fields: strings.Fields(admin.ServerLine(&s))})
		}
	}
	return r
}

func addShard(r *health.Room, sh *shard.Shard) {
	kind, _ := sh.Replica.Room.BackendKind()
	used, size := sh.Replica.Index.BackendBytes(), sh.Replica.Room.BackendPart()
	r.Shards = append(r.Shards, sh.Number)
	r.Used += used
	r.Size += size
	if !sh.Replica.Policy.Evicts() {
		r.Reserved += max(size-used, 0)
	}
	r.Evicts = r.Evicts || sh.Replica.Policy.EvictsFor(kind)
	r.Starved = r.Starved || sh.Replica.Policy.EvictsFor(room.Memory)
}

// followRooms acts on the state of the peers' cache servers, until the controller ends. It asks for that only if a shard
// over servers does not evict, or if all own servers are down.
func (n *Node) followRooms() {
	var lasting []*shard.Shard
	var changed, asked time.Time
	var known []health.Room
	for env.Sleep(n.env.Ctx, newShardsEvery) {
		evicts := func(sh *shard.Shard) bool {
			return !sh.Replica.Values.Forgets() || sh.Replica.Policy.Evicts()
		}
		if now := slices.DeleteFunc(slices.Collect(n.shards.Serving()), evicts); !slices.Equal(now, lasting) {
			lasting, changed = now, time.Now()
		}
		if time.Since(asked) < roomsEvery && time.Since(changed) > newShardsFor {
			continue
		}
		asked = time.Now()
		rooms, err := n.ownRooms(n.env.Ctx, struct{}{})
		if len(lasting) > 0 || health.AllDown(rooms) {
			rooms, err = askAll(n, wire.CallRooms, n.ownRooms)
		}
		n.serversDown.Store(err == nil && health.AllDown(rooms))
		if c := n.env.Cluster.Load(); c != nil && len(lasting) > 0 {
			known = n.boundByPeers(lasting, c.Members(), rooms, known)
		}
	}
}

// serversError returns why the controller is not ready while all servers are down, with the error of one of them.
func (n *Node) serversError() error {
	for sh := range n.shards.Serving() {
		if _, why := sh.Replica.Missing.Completeness(); why != nil {
			return fmt.Errorf("%w: %w", health.ErrServersDown, why)
		}
	}
	return health.ErrServersDown
}

// boundByPeers limits shards to the smallest servers of their holders. Any holder may accept a write, and without eviction
// a smaller one could not make room for it. A holder that is missing from fresh keeps its former rooms. It returns the
// rooms that it has used.
func (n *Node) boundByPeers(shards []*shard.Shard, members []cluster.Member, fresh, former []health.Room) (used []health.Room) {
	table, smallest := n.gate.Table(), make(map[int]int64)
	for _, m := range members {
		if m.Left || m.Self {
			continue
		}
		ofOthers := func(r health.Room) bool { return r.Controller != m.Name }
		rooms := slices.DeleteFunc(slices.Clone(fresh), ofOthers)
		if len(rooms) == 0 {
			rooms = slices.DeleteFunc(slices.Clone(former), ofOthers)
		}
		used = append(used, rooms...)
		for _, r := range rooms {
			for _, number := range r.Shards {
				if r.Reported > 0 && holds(table, m.ID, number) {
					smallest[number] = min(r.Reported, cmp.Or(smallest[number], r.Reported))
				}
			}
		}
	}
	for _, sh := range shards {
		sh.Replica.Room.SetPeersSize(smallest[sh.Number])
	}
	return used
}

func holds(table *route.Table, controller uint64, number int) bool {
	if !table.Sharded() {
		return true
	}
	return number > 0 && number <= len(table.Map.Shards) && slices.Contains(table.Holders(number), controller)
}
