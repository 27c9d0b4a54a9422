package sharding

import (
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/kvadapter"
)

// divideDisks gives each shard its share of the size of its backend, if the backend has a size limit. All replicas of a
// shard evict the same items, so each replica gets the share that the holder with the most replicas can afford. mgr.mu
// is held.
func (mgr *Manager) divideDisks(m *placement.Map) {
	for number, rep := range mgr.replicas {
		space := m.Space(number)
		if rep.sh == nil || space == nil {
			continue
		}
		disk := kvadapter.BoundOf(rep.sh.Backend)
		if disk == nil {
			continue
		}
		disk.SetShare(config.DiskShare(m.Spaces.Table(), &space.Keyspace) / float64(m.MostHeld(number)))
	}
}
