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

// lendServers sets the shares of the replicas that use the same cache servers, within the bounds of m, which may be
// nil. unswept is the fraction of the servers that closed replicas still take. Call it regularly.
//
// Replicas without eviction may borrow half of what the others have. Operators choose the memory of a keyspace with
// memory-limit in mind, and the same share of the servers may hold far fewer items: writes would be rejected while
// the servers are full of items that could be evicted. They get no room that is occupied, as it is after a move: the
// servers would evict their oldest items.
func lendServers(all []backendShare, unswept float64, m *migration) {
	const (
		ahead = 1.125 // the lenders make room before it is needed
		least = 1e-9  // a share of 0 would be no bound
	)
	var lenders, borrowers, borrowed float64
	free := 1 - unswept
	for _, s := range all {
		if s.replica.Eviction() == replica.None {
			free -= s.replica.UsedShare()
			borrowers += s.share
			borrowed += max(ahead*s.replica.UsedShare()-s.share, 0)
		} else {
			lenders += s.share
		}
	}
	for _, s := range all {
		if s.replica.Eviction() == replica.None {
			room := max(s.replica.UsedShare()+free, least)
			s.replica.SetShare(min(s.share*(1+lenders/2/borrowers), room))
		} else {
			s.replica.SetShare(bounded(s.share*(1-min(borrowed/lenders, 0.5)), m.limitsOf(s.space).share))
		}
	}
}
