package sharding

import (
	"slices"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/replica/policy"
)

// A keyspace without eviction cannot make room for another replica: its controller would outgrow the memory limit, or
// its backend. So such a replica is made only where it fits.

// roomTolerance is the part of a limit by which replicas may exceed it. Full ones do so a little, and must still fit
// on a controller that replaces theirs.
const roomTolerance = 32

func within(s, limit status.Size) bool {
	fits := func(n, most int64) bool { return most == 0 || n <= most+most/roomTolerance }
	return fits(s.Memory, limit.Memory) && fits(s.Backend, limit.Backend)
}

// limitsWithoutEviction returns the limits of the keyspaces that never evict, by their first shards. The capacity of a
// backend is known only if the keyspace has a replica here. mgr.mu is held.
func (mgr *Manager) limitsWithoutEviction(m *placement.Map) map[int]status.Size {
	limits := make(map[int]status.Size)
	for i := range m.Spaces {
		space := &m.Spaces[i]
		if mgr.conf.EvictionOf(&space.Keyspace) != policy.None {
			continue
		}
		limit := status.Size{Memory: memoryOf(mgr.conf, m, space)}
		for _, number := range space.Numbers() {
			if rep := mgr.replicas[number]; rep != nil && rep.served() {
				limit.Backend = rep.sh.Replica.Stats().Capacity * int64(m.MostHeld(number))
				break
			}
		}
		limits[space.First] = limit
	}
	return limits
}

// sizeOf returns the size of the largest complete replica of a shard. It is zero if none has items.
func sizeOf(number int, reports map[uint64]status.Report) (s status.Size) {
	for _, r := range reports {
		if h := r.Replicas[number]; h.Items > 0 && h.State > placement.Filling {
			s = status.Size{Memory: max(s.Memory, h.Bytes), Backend: max(s.Backend, h.BackendBytes)}
		}
	}
	return s
}

// hasRoom reports whether a replica of a shard fits on a controller, beside those that m gives it.
func hasRoom(controller uint64, m *placement.Map, shard int, reports map[uint64]status.Report) bool {
	space := m.Space(shard)
	limit, limited := reports[controller].Limits[space.First]
	if !limited || sizeOf(shard, reports) == (status.Size{}) {
		return true
	}
	var total status.Size
	for _, number := range space.Numbers() {
		if number == shard || holds(controller, &m.Shards[number-1]) {
			s := sizeOf(number, reports)
			total = status.Size{Memory: total.Memory + s.Memory, Backend: total.Backend + s.Backend}
		}
	}
	return within(total, limit)
}

// hasSpare reports whether a controller would evict nothing for a replica of a shard, beside those that m gives it.
func hasSpare(controller uint64, m *placement.Map, shard int, reports map[uint64]status.Report) bool {
	const mostPercent = 93 // a 16th of the memory is not lent
	var present, planned, percent int64
	for _, number := range m.Space(shard).Numbers() {
		own := reports[controller].Replicas[number]
		present, percent = present+own.Size(), max(percent, own.Full)
		if number != shard && !holds(controller, &m.Shards[number-1]) {
			continue
		}
		var largest int64
		for _, r := range reports {
			largest = max(largest, r.Replicas[number].Size())
		}
		planned += largest
	}
	return percent*planned <= mostPercent*present
}

func holds(controller uint64, sh *placement.Shard) bool {
	return slices.ContainsFunc(sh.All(), func(s placement.Assignment) bool { return s.ID == controller })
}

// lacksRoom reports whether a shard needs another replica, and fits on none of the controllers that could take it.
func lacksRoom(m *placement.Map, shard int, reports map[uint64]status.Report) bool {
	if m.Space(shard) == nil {
		return false
	}
	sh, staying := &m.Shards[shard-1], 0
	for _, s := range sh.Assignments {
		if r, answers := reports[s.ID]; answers && !r.Stopping && !slices.Contains(m.Leaving, s.Name) {
			staying++
		}
	}
	candidates := 0
	for id, r := range reports {
		if holds(id, sh) || r.Stopping {
			continue
		}
		if hasRoom(id, m, shard, reports) {
			return false
		}
		candidates++
	}
	return staying < m.Wanted(shard) && candidates > 0
}
