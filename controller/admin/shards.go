package admin

import (
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// ReplicaStats adds up the statistics of the replicas, including those that have moved away.
func ReplicaStats(shards []Shard) (sum replica.Stats) {
	for _, sh := range shards {
		if sh.Common != nil {
			sum.Add(sh.Common.Past)
		} else {
			sum.Add(sh.Replica.Stats())
		}
	}
	return sum
}

// backendStats lists the figures of all backends, added up by name.
func backendStats(shards []Shard) []kvadapter.Stat { return kvadapter.SumStats(backends(shards)) }

// backendServers lists the servers of all backends.
func backendServers(shards []Shard) (all []kvadapter.Server) {
	for _, b := range backends(shards) {
		if fleet, ok := b.(kvadapter.Fleet); ok {
			all = append(all, fleet.Servers()...)
		}
	}
	return all
}

// orderedStatus returns the Raft status of the only shard or of the metadata group, with the counters of all other Raft
// shards added.
func (a *Server) orderedStatus() (sum consistency.Status, ok bool) {
	for _, sh := range a.c.Shards() {
		g, is := sh.Engine.(consistency.Group)
		if is && ok {
			sum.Add(g.Status())
		} else if is {
			sum, ok = g.Status(), true
		}
	}
	return sum, ok
}

// memberLags returns, by the name of a member, the most log entries that it lacks in any Raft group led here.
func memberLags(shards []Shard) map[string]int64 {
	lags := make(map[string]int64)
	for _, sh := range shards {
		g, ok := sh.Engine.(interface{ Status() consistency.Status })
		if !ok {
			continue
		}
		if st := g.Status(); st.Role == "leader" {
			for _, m := range st.Members {
				lags[m.Name] = max(lags[m.Name], int64(st.Last)-int64(m.Match))
			}
		}
	}
	return lags
}

// gossipStatus sums up the shards at the levels causal and eventual.
func (a *Server) gossipStatus() (sum consistency.GossipStatus, ok bool) {
	for _, sh := range a.c.Shards() {
		g, is := sh.Engine.(consistency.Gossiping)
		if is && ok {
			sum.Add(g.Status())
		} else if is {
			sum, ok = g.Status(), true
		}
	}
	return sum, ok
}

// unusedStay returns the shortest [policy.Policy.UnusedStay] of the shards that evict, or 0 if none does.
func unusedStay(shards []Shard) (shortest time.Duration) {
	for _, sh := range shards {
		if sh.Common != nil {
			continue
		}
		if stay := sh.Replica.Policy.UnusedStay(); stay > 0 && (shortest == 0 || stay < shortest) {
			shortest = stay
		}
	}
	return shortest
}
