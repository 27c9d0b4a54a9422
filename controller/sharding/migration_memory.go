package sharding

import (
	"cmp"
	"strings"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/replica/room"
)

// sourceEvicts reports whether items may be evicted so that their copies fit. They are not for a keyspace that is new, or
// whose values move into the memory: it may be far too small, by mistake.
func sourceEvicts(conf *config.Config, from, to *placement.Space) bool {
	isNew, intoMemory := len(to.Prefix) > len(from.Prefix), external(conf, from) && !external(conf, to)
	return !isNew && !intoMemory && conf.EvictionOf(&from.Keyspace) != policy.None
}

func (m *migration) evicts() bool { return sourceEvicts(m.manager.env.InUse(), m.from, m.to) }

func external(conf *config.Config, s *placement.Space) bool {
	return strings.TrimSpace(conf.Backends()[s.Backend]) != "embedded"
}

// newRoom returns the copyRoom of the migration. All local replicas must be served. A new keyspace has its own share of
// the limits from the beginning, so its room has no source.
func (m *migration) newRoom() *copyRoom {
	mgr, conf := m.manager, m.manager.env.InUse()
	copies := &copyRoom{env: mgr.env, counts: &m.counts, limits: &m.limits, evicts: m.evicts()}
	copies.sameBackend = m.from.Backend == m.to.Backend && !m.merges() // the target of a merge stays within its share
	for sh := range mgr.table().Serving() {
		switch s := m.shardMap.Space(sh.Number); {
		case s == m.from && !m.adds():
			copies.source = append(copies.source, sh.Replica)
		case s == m.to: // never true for a merge, whose target shards map to another Space
			copies.target = append(copies.target, sh.Replica)
		default:
			copies.others = append(copies.others, sh.Replica)
			if s != nil && s.Backend == m.from.Backend {
				copies.neighbours = append(copies.neighbours, sh.Replica)
			}
		}
	}
	held, mostTargets := float64(max(len(copies.source), 1)), 0
	targetSize := float64(m.from.ShardCount()) / float64(m.to.ShardCount()) // in shards of the source
	for _, c := range m.shardMap.Controllers() {
		sources, targets := m.shardMap.HeldOf(m.from, c.Name), m.shardMap.HeldOf(m.to, c.Name)
		copies.loads = append(copies.loads, copyLoad{float64(sources) / held, float64(targets) * targetSize / held})
		mostTargets = max(mostTargets, targets)
	}
	copies.shards = len(copies.target)
	copies.ownMemory = memoryOf(conf, m.shardMap, m.from)
	if conf.EvictionOf(&m.to.Keyspace) == policy.None { // any other may borrow
		copies.targetMemory = room.PoolCapacity(memoryOf(conf, m.shardMap, m.to), mostTargets)
	}
	copies.measure(!external(conf, m.from) && external(conf, m.to))
	return copies
}

// makeRoom returns when the copies have room on this controller, or why they have none. From then on it fails the
// migration if that outgrows the limits.
func (m *migration) makeRoom() error {
	room := m.newRoom()
	excess, margin := room.adjust, room.margin()
	if m.adds() {
		excess = func() int64 { return room.others.sum(pendingEvictions) }
		margin = m.manager.env.Budget.Copies()
	}
	if err := room.check(); err != nil {
		return err
	}
	if err := awaitEvictions(m.ctx, excess); err != nil {
		return err
	}
	m.watchers.Go(func() {
		var err error
		for err == nil && env.Sleep(m.ctx, copyMemoryEvery) {
			if !m.merges() { // there the copies would count as the items of others
				room.adjust()
			}
			err = room.checkGrowth(margin)
		}
		m.locked(func() { m.err = cmp.Or(m.err, err) })
	})
	return nil
}

// pendingEvictions returns the bytes that r has yet to evict after its limit was lowered.
func pendingEvictions(r *replica.Replica) int64 {
	if !r.Room.Over() || !r.Policy.Evicts() {
		return 0
	}
	return max(r.Room.Excess()-max(r.Room.Usage(), r.Index.BackendBytes())/roomTolerance, 0)
}

// limitsOf returns the bounds of a keyspace if it is the source of m, and m is in progress. m may be nil.
func (m *migration) limitsOf(s *placement.Space) sourceLimits {
	if m == nil || m.ctx.Err() != nil || s.First != m.from.First {
		return sourceLimits{}
	}
	return *cmp.Or(m.limits.Load(), new(sourceLimits))
}

// evictions returns how many items each local shard has ever evicted. Any keyspace may have borrowed the room for the copies.
func (m *migration) evictions() map[int]int64 {
	all := make(map[int]int64)
	for sh := range m.manager.table().Serving() {
		all[sh.Number] = sh.Replica.Stats().Evicted
	}
	return all
}

// countEvictions updates the evictions since the migration began.
func (m *migration) countEvictions() {
	now := m.evictions()
	m.locked(func() {
		for number, n := range now {
			if n > m.evictedBefore[number] {
				m.evicted[number] = n - m.evictedBefore[number]
			}
		}
	})
}

// evictedBy returns how many items a migration has evicted. Each holder counts those of a shard, as the migration may have
// failed for the death of another.
func evictedBy(id uint64, reports map[uint64]report) int64 {
	var byFirstHolders, byAny int64
	shards := make(map[int]int64)
	for _, r := range reports {
		if r.Migration.ID != id {
			continue
		}
		byFirstHolders += r.Migration.Evicted
		for number, n := range r.Migration.EvictedOf {
			shards[number] = max(shards[number], n)
		}
	}
	for _, n := range shards {
		byAny += n
	}
	return max(byFirstHolders, byAny)
}
