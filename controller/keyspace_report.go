package controller

import (
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/admin"
)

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

// collectKeyspaces collects the metrics of the keyspaces, which without a map is the one of all keys.
func (set *shardSet) collectKeyspaces(s *admin.Scrape) {
	s.Count(fallbacksDesc, float64(set.env.fallbackReads.Load()))
	spaces := placement.Spaces{{Keyspace: keyspace.Keyspace{Level: set.env.cfg.Level.String(), Shards: 1}}}
	plan := set.plan()
	if plan != nil {
		spaces = plan.Spaces
		s.Gauge(spaceVersionDesc, float64(plan.Version))
	}
	for i := range spaces {
		var items, bytes, falling float64
		space, age := &spaces[i], time.Duration(-1)
		for sh := range set.serving() {
			if spaces.Holding(sh.number) != space {
				continue
			}
			items, bytes = items+float64(sh.replica.Len()), bytes+float64(sh.replica.Usage())
			if of := sh.fresh.recent.age(time.Now()); sh.fresh.policy.Load() != nil && of != unknownAge {
				age = max(age, of)
			}
			if sh.fresh.degraded() {
				falling++
			}
		}
		s.Gauge(spaceDesc, 1, space.Prefix, space.Level)
		s.Gauge(spaceItemsDesc, items, space.Prefix)
		s.Gauge(spaceBytesDesc, bytes, space.Prefix)
		s.Gauge(fallingDesc, falling, space.Prefix)
		s.Flag(migratingDesc, plan != nil && plan.Migration != nil && spaces.Of([]byte(plan.Migration.Prefix)) == space, space.Prefix)
		if age >= 0 {
			s.Gauge(ageDesc, age.Seconds(), space.Prefix)
		}
	}
}

// keyspaceStats emits their part of `stats attune`.
func (set *shardSet) keyspaceStats(emit func(string, any)) {
	if plan := set.plan(); plan != nil && len(plan.Spaces) > 1 {
		for i, k := range plan.Spaces.Table() {
			emit(fmt.Sprint("keyspace_", i+1), k)
		}
	}
	if plan := set.plan(); plan != nil && plan.NoTags {
		emit("hash_tags", false)
	}
	if reads := set.env.fallbackReads.Load(); reads > 0 {
		emit("fallback_reads", reads)
	}
}

func describeKeyspaces(m *placement.Map, reports map[uint64]report) admin.Keyspaces {
	table := m.Spaces.Table()
	d := admin.Keyspaces{Version: m.Version, Setting: table.String(), Last: admin.KeyspaceChange{ID: m.Last.ID, Ended: true, Error: m.Last.Error}}
	if m.Migration != nil {
		d.Last = admin.KeyspaceChange{ID: m.Migration.ID, Prefix: m.Migration.Prefix}
	}
	for _, r := range reports {
		if d.Last.Ended = d.Last.Ended && (r.Epoch == 0 || r.Epoch >= m.Epoch); r.Migration.ID == d.Last.ID {
			d.Last.Copied += r.Migration.Copied
			d.Last.Skipped += r.Migration.Skipped
		}
	}
	for _, s := range m.Spaces {
		k := admin.Keyspace{Prefix: s.Prefix, Level: s.Level, Backend: s.Backend, Shards: s.Shards, Replicas: m.Wanted(s.First), Memory: table.Share(&s.Keyspace)}
		for _, number := range s.Numbers() {
			var items, bytes int64
			served := false
			for _, r := range reports {
				h := r.Holds[number]
				items, bytes, k.Fallback = max(items, h.Items), max(bytes, h.Bytes), k.Fallback || h.Fallback
				served = served || h.State == placement.Serving
			}
			k.Items, k.Bytes, k.Failing = k.Items+items, k.Bytes+bytes, k.Failing || !served
		}
		d.All = append(d.All, k)
		if m.Migration != nil && m.Spaces.Of([]byte(m.Migration.Prefix)).Prefix == s.Prefix {
			d.Last.Items = k.Items
		}
	}
	return d
}
