package sharding

import (
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/replica"
)

// backendShare is the fraction of a backend's capacity that the settings give to a replica.
type backendShare struct {
	replica *replica.Replica
	space   *placement.Space
	share   float64
}

// divideBackends gives each shard its share of the capacity of its backend, if that has one. All replicas of a
// shard evict the same items, so each replica gets the share that all holders can afford. mgr.mu is held.
func (mgr *Manager) divideBackends(m *placement.Map) {
	mgr.serverShares = make(map[string][]backendShare)
	for number, rep := range mgr.replicas {
		space := m.Space(number)
		if rep.sh == nil || space == nil {
			continue
		}
		r := rep.sh.Replica
		share := shareOfShard(mgr.conf, m, number)
		if r.Managed() {
			mgr.serverShares[space.Backend] = append(mgr.serverShares[space.Backend], backendShare{r, space, share})
		} else {
			r.SetShare(share)
		}
	}
}

// shareOfShard returns the fraction of their backend that all holders of a shard have for it.
func shareOfShard(c *config.Config, m *placement.Map, number int) float64 {
	space, table := m.Space(number), m.Spaces.Table()
	if next := nextSpaces(m); len(next) > len(table) { // a new keyspace needs its share for the copies
		table = next.Table()
	}
	own, least := config.DiskShare(table, &space.Keyspace), 1.0
	if !takesSpare(c, space) || len(table) == 1 {
		return own / float64(m.MostHeld(number))
	}
	for _, holder := range m.Shards[number-1].Assignments {
		share := own
		for _, absent := range absentFrom(holder.Name, m) {
			if absent.Backend == space.Backend {
				share += own * float64(table.Share(&absent.Keyspace)) / float64(table.Share(&space.Keyspace))
			}
		}
		least = min(least, share/float64(m.HeldOf(space, holder.Name)))
	}
	return least
}
