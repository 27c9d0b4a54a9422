package describe

import (
	"slices"

	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/replica/room"
)

// rooms returns the memory, and then each backend outside the process.
func (d *Describer) rooms() []status.Room {
	memory := status.Room{Controller: d.Env.Config.Name, Limit: status.MemoryLimit, Size: d.Env.InUse().MemoryLimit}
	var backends []status.Room
	for sh := range d.Shards.Serving() {
		memory.Used += sh.Replica.Room.Usage()
		memory.Evicts = memory.Evicts || sh.Replica.Policy.EvictsFor(room.Memory)
		if !sh.Remote {
			memory.Shards = append(memory.Shards, sh.Number)
			continue
		}
		i := slices.IndexFunc(backends, func(r status.Room) bool { return r.Backend == sh.BackendName })
		if i < 0 {
			i, backends = len(backends), append(backends, d.emptyRoom(sh))
		}
		addShard(&backends[i], sh)
	}
	return append([]status.Room{memory}, backends...)
}

// emptyRoom describes the backend of a shard without its items.
func (d *Describer) emptyRoom(sh *shard.Shard) status.Room {
	r := status.Room{Controller: d.Env.Config.Name, Limit: status.DiskLimit, Backend: sh.BackendName}
	if fleet := d.Storage.Backends[sh.BackendName].Fleet(); fleet != nil {
		r.Limit, r.Reported, r.Overflows = status.ServersLimit, sh.Replica.Room.ServersSize(), sh.Replica.Room.ServersEvicting()
		for _, s := range storesOf(fleet) {
			r.Servers = append(r.Servers, s.Brief())
		}
	}
	return r
}

func addShard(r *status.Room, sh *shard.Shard) {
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
