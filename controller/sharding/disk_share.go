package sharding

import (
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/kvadapter"
)

// divideDisks gives each shard its part of the size of its backend, if that has one. All replicas of a shard
// evict the same items, so each gets the part that its fullest controller can afford. k.mu is held.
func (k *Manager) divideDisks(m *placement.Map) {
	for number, h := range k.replicas {
		space := m.Space(number)
		if h.sh == nil || space == nil {
			continue
		}
		disk := kvadapter.BoundOf(h.sh.Backend)
		if disk == nil {
			continue
		}
		most := 1
		for _, s := range m.Shards[number-1].Seats {
			most = max(most, m.HeldOf(space, s.Name))
		}
		disk.SetShare(config.DiskShare(m.Spaces.Table(), &space.Keyspace) / float64(most))
	}
}
