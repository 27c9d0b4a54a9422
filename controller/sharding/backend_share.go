package sharding

import (
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
)

// divideBackends gives each shard its share of the capacity of its backend, if that has one. All replicas of a
// shard evict the same items, so each replica gets the share that the holder with the most replicas can afford. mgr.mu
// is held.
func (mgr *Manager) divideBackends(m *placement.Map) {
	for number, rep := range mgr.replicas {
		space := m.Space(number)
		if rep.sh == nil || space == nil {
			continue
		}
		rep.sh.Replica.SetShare(config.DiskShare(m.Spaces.Table(), &space.Keyspace) / float64(m.MostHeld(number)))
	}
}
