package admin

import (
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// replicaStats adds up the replicas.
func replicaStats(shards []Shard) (sum replica.Stats) {
	for _, sh := range shards {
		if !sh.Directory {
			sum.Add(sh.Replica.Stats())
		}
	}
	return sum
}

// backendStats lists the figures of all backends, added up by name.
func backendStats(shards []Shard) (all []kvadapter.Stat) {
	for _, sh := range shards {
		st, ok := sh.Backend.(kvadapter.Statter)
		if !ok {
			continue
		}
	next:
		for _, s := range st.Stats() {
			for i := range all {
				if all[i].Name == s.Name {
					all[i].Value += s.Value
					continue next
				}
			}
			all = append(all, s)
		}
	}
	return all
}

// backendServers lists the servers of all backends.
func backendServers(shards []Shard) (all []kvadapter.Server) {
	for _, sh := range shards {
		if fleet, ok := sh.Backend.(kvadapter.Fleet); ok {
			all = append(all, fleet.Servers()...)
		}
	}
	return all
}
