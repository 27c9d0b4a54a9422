package controller

import (
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/kvadapter"
)

// diskShare returns the fraction of its backend's size that a keyspace has. Those with the same backend divide it
// as they divide memory.
func diskShare(t keyspace.Table, k *keyspace.Keyspace) float64 {
	own := t.Share(k)
	all := own
	for _, other := range t.Without(k.Prefix) {
		if other.Backend == k.Backend {
			all += t.Share(&other)
		}
	}
	return float64(own) / float64(all)
}

// divideDisks gives each shard its part of the size of its backend, if that has one. All replicas of a shard
// evict the same items, so each gets the part that its fullest controller can afford. k.mu is held.
func (k *keeper) divideDisks(m *placement.Map) {
	for number, h := range k.held {
		space := m.Space(number)
		if h.sh == nil || space == nil {
			continue
		}
		disk := kvadapter.BoundOf(h.sh.backend)
		if disk == nil {
			continue
		}
		most := 1
		for _, s := range m.Shards[number-1].Seats {
			most = max(most, m.HeldOf(space, s.Name))
		}
		disk.SetShare(diskShare(m.Spaces.Table(), &space.Keyspace) / float64(most))
	}
}
