package sharding

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/telemetry"
)

var (
	shardsDesc    = prometheus.NewDesc("attune_shard_replicas", "Replicas of shards on this controller, by state: serving, filling, leaving or failing.", []string{"state"}, nil)
	shardLiveDesc = prometheus.NewDesc("attune_cluster_shards", "Shards of the whole cluster, by how many of their replicas are on live controllers: all, some or none.", []string{"live"}, nil)
	shardLedDesc  = prometheus.NewDesc("attune_shards_led", "Shards that this controller leads.", nil, nil)
	routedDesc    = prometheus.NewDesc("attune_routed_commands_total", "Commands of clients that were routed to a shard, one for each key.", nil, nil)
	forwardedDesc = prometheus.NewDesc("attune_forwarded_commands_total", "Commands of clients that took a hop, as this controller has no replica of their shard.", nil, nil)
)

// collect collects the metrics of the shards.
func (mgr *Manager) collect(s *telemetry.Scrape) {
	led, states := 0, map[string]int{admin.Serving: 0, admin.Filling: 0, admin.Leaving: 0, admin.Failing: 0}
	for _, h := range mgr.report().Replicas {
		states[h.state()]++
		if h.Leads {
			led++
		}
	}
	for state, n := range states {
		s.Gauge(shardsDesc, float64(n), state)
	}
	s.Gauge(shardLedDesc, float64(led))
	commands, forwarded := mgr.gate.Arrivals.Counts()
	s.Count(routedDesc, float64(commands))
	s.Count(forwardedDesc, float64(forwarded))
	shardMap := mgr.table().Map
	if shardMap == nil {
		return
	}
	alive := make(map[uint64]bool)
	for _, m := range peers.LiveMembers(mgr.c) {
		alive[m.ID] = true
	}
	shards := map[string]int{"all": 0, "some": 0, "none": 0}
	for _, number := range shardMap.Spaces.Numbers() {
		switch live := slices.DeleteFunc(shardMap.Shards[number-1].All(), func(s placement.Assignment) bool { return !alive[s.ID] }); {
		case len(live) == 0:
			shards["none"]++
		case len(live) < shardMap.Wanted(number):
			shards["some"]++
		default:
			shards["all"]++
		}
	}
	for live, n := range shards {
		s.Gauge(shardLiveDesc, float64(n), live)
	}
}

var (
	spaceDesc        = prometheus.NewDesc("attune_keyspace_info", "1 for each keyspace, with its level.", []string{"keyspace", "level"}, nil)
	spaceVersionDesc = prometheus.NewDesc("attune_keyspaces_version", "Version of the table of keyspaces in use.", nil, nil)
	migratingDesc    = prometheus.NewDesc("attune_keyspace_migrating", "1 while keys are copied for a change of the keyspace.", []string{"keyspace"}, nil)
	spaceItemsDesc   = prometheus.NewDesc("attune_keyspace_items", "Items of a keyspace on this controller.", []string{"keyspace"}, nil)
	spaceBytesDesc   = prometheus.NewDesc("attune_keyspace_memory_bytes", "Memory of a keyspace on this controller.", []string{"keyspace"}, nil)
	ageDesc          = prometheus.NewDesc("attune_replica_age_seconds", "Upper bound of the age of the oldest replica of a keyspace here; only with max-staleness or a fallback.", []string{"keyspace"}, nil)
	fallingDesc      = prometheus.NewDesc("attune_fallback_replicas", "Replicas of a keyspace here that have no quorum, and may serve reads by its fallback.", []string{"keyspace"}, nil)
	fallbacksDesc    = prometheus.NewDesc("attune_fallback_reads_total", "Keys read by a fallback, below the level of their keyspace.", nil, nil)
)

// Collect collects the metrics of keyspaces and shards.
func (set *Set) Collect(s *telemetry.Scrape) {
	set.collectKeyspaces(s)
	if mgr := set.manager.Load(); mgr != nil {
		mgr.collect(s)
	}
}

// collectKeyspaces collects the metrics of the keyspaces. Without a map, one keyspace has all keys.
func (set *Set) collectKeyspaces(s *telemetry.Scrape) {
	s.Count(fallbacksDesc, float64(set.env.FallbackReads.Load()))
	spaces := placement.Spaces{{Keyspace: keyspace.Keyspace{Level: set.env.Config.Level.String(), Shards: 1}}}
	shardMap := set.shardMap()
	if shardMap != nil {
		spaces = shardMap.Spaces
		s.Gauge(spaceVersionDesc, float64(shardMap.Version))
	}
	for i := range spaces {
		var items, bytes, falling float64
		space, age := &spaces[i], time.Duration(-1)
		for sh := range set.Serving() {
			if spaces.OfShard(sh.Number) != space {
				continue
			}
			items, bytes = items+float64(sh.Replica.Len()), bytes+float64(sh.Replica.Room.Usage())
			if of, known := sh.Age(); known {
				age = max(age, of)
			}
			if sh.Degraded() {
				falling++
			}
		}
		s.Gauge(spaceDesc, 1, space.Prefix, space.Level)
		s.Gauge(spaceItemsDesc, items, space.Prefix)
		s.Gauge(spaceBytesDesc, bytes, space.Prefix)
		s.Gauge(fallingDesc, falling, space.Prefix)
		s.Flag(migratingDesc, shardMap != nil && shardMap.Migration != nil && spaces.Of([]byte(shardMap.Migration.Prefix)) == space, space.Prefix)
		if age >= 0 {
			s.Gauge(ageDesc, age.Seconds(), space.Prefix)
		}
	}
}
