package sharding

import (
	"fmt"
	"math"
	"slices"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/admin"
)

// KeyspaceStats emits the keyspaces' part of `stats attune`.
func (set *Set) KeyspaceStats(emit func(string, any)) {
	if shardMap := set.shardMap(); shardMap != nil && len(shardMap.Spaces) > 1 {
		for i, k := range shardMap.Spaces.Table() {
			emit(fmt.Sprint("keyspace_", i+1), k)
		}
	}
	if shardMap := set.shardMap(); shardMap != nil && shardMap.NoTags {
		emit("hash_tags", false)
	}
	if set.shardMap() != nil {
		commands, forwarded := set.gate.Arrivals.Counts()
		emit("routed_commands", commands)
		emit("forwarded_commands", forwarded)
	}
	if reads := set.env.FallbackReads.Load(); reads > 0 {
		emit("fallback_reads", reads)
	}
}

// fullPercent is from when a keyspace counts as full. It stays below its limit by up to the size of an item.
const fullPercent = 99

// FullKeyspaces returns the names of the keyspaces without eviction that have a full replica on this controller.
func (set *Set) FullKeyspaces() (names []string) {
	table := set.gate.Table()
	for sh := range table.Serving() {
		space := new(placement.Space)
		if table.Map != nil {
			space = table.Map.Spaces.OfShard(sh.Number)
		}
		if space != nil && !sh.Replica.Policy.Evicts() && sh.Replica.Room.PercentFull() >= fullPercent {
			names = append(names, space.Name())
		}
	}
	return slices.Compact(names)
}

// describeKeyspaces describes the keyspaces of m and their last change for operators. reports are by controller id.
func describeKeyspaces(m *placement.Map, reports map[uint64]report) admin.Keyspaces {
	table := m.Spaces.Table()
	d := admin.Keyspaces{Version: m.Version, Setting: table.String(), Last: admin.KeyspaceChange{ID: m.Last.ID, Ended: true, Error: m.Last.Error}}
	if m.Migration != nil {
		d.Last = admin.KeyspaceChange{ID: m.Migration.ID, Prefix: m.Migration.Prefix}
	}
	for _, r := range reports {
		d.Last.Ended = d.Last.Ended && (r.Epoch == 0 || r.Epoch >= m.Epoch)
		if r.Migration.ID == d.Last.ID {
			d.Last.Copied += r.Migration.Copied
			d.Last.Skipped += r.Migration.Skipped
		}
	}
	d.Last.Evicted = evictedBy(d.Last.ID, reports)
	controllers := m.Controllers()
	for _, s := range m.Spaces {
		k := admin.Keyspace{Prefix: s.Prefix, Level: s.Level, Backend: s.Backend, Shards: s.ShardCount(), Replicas: m.Wanted(s.First), Memory: table.Share(&s.Keyspace)}
		k.ClientHashing = s.ClientHashing.String()
		for _, number := range s.Numbers() {
			var items, bytes int64
			served, held := false, float64(m.MostHeld(number))
			for _, r := range reports {
				h := r.Replicas[number]
				items, bytes, k.Fallback = max(items, h.Items), max(bytes, h.size()), k.Fallback || h.Fallback
				k.Bound = max(k.Bound, int(math.Round(100*h.Bound*held)))
				k.Full = max(k.Full, h.Full)
				served = served || h.State == placement.Serving
			}
			k.Items, k.Bytes, k.Failing = k.Items+items, k.Bytes+bytes, k.Failing || !served
		}
		for _, c := range controllers {
			if m.HeldOf(&s, c.Name) > 0 {
				k.Holders++
			}
		}
		d.All = append(d.All, k)
		if m.Migration != nil && m.Spaces.Of([]byte(m.Migration.Prefix)).Prefix == s.Prefix {
			d.Last.Items = k.Items
		}
	}
	return d
}
