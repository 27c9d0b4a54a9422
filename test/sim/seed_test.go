package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/replica/policy"
)

// plan is what a seed chooses before its cluster starts.
type plan struct {
	shape
	pebble      bool
	hotCache    int64
	memoryLimit int64
	policy      policy.Eviction
	valueSize   int  // of registers, in bytes
	floodSize   int  // of the values of a flood; 0: there is no flood
	capacity    int  // how many bytes of a flood fill a controller; 0: the flood fills none
	slowRepair  bool // a backfill takes seconds
	checkpoints bool // the log on disk is replaced often
	inPieces    bool // a keyspace gets new shards in pieces, even if its items fit twice

	advice        string // where the manual recommends this cluster; empty if it does not
	sync          string // empty means the default
	writeAcks     int    // 0 means the default
	regionSize    byte   // controllers in each region; 0: there is only one
	strongerReads bool   // some reads ask for another level, a version or an age
}

// planOf gives three of five seeds a recommended cluster. With those of TestSimSeedsWithClientHashing, that is half of all.
func planOf(seed uint64) plan {
	if seed%5 < 3 {
		return recommendedPlan(seed)
	}
	return randomPlan(seed)
}

// randomPlan returns any cluster that an operator can configure.
func randomPlan(seed uint64) plan {
	r := rand.New(rand.NewPCG(seed, 2))
	p := plan{seed: seed, level: allLevels[seed%4], durable: seed/4%2 == 1, controllers: 3 + r.IntN(3), replaceAfter: shortReplace,
		shards:   oneOf(r, 0, 0, 1, 1, 2, 2, 4, 4),
		replicas: oneOf(r, 1, 2, 2, 3, 3, 3)}
	if r.IntN(5) == 0 {
		p.replaceAfter = 0
	}
	if p.gossips() && r.IntN(8) == 0 {
		p.tombstoneMaxAge = time.Minute // the least
	}
	p.serversEach = oneOf(r, 0, 0, 0, 0, 1, 1, 2)
	p.pebble = p.durable && p.serversEach == 0 && r.IntN(2) == 0
	p.hotCache = oneOf[int64](r, 0, 1<<20)
	p.policy = oneOf(r, policy.Adaptive, policy.LRU, policy.None)
	p.chooseLoad(r)
	p.slowRepair = p.external() && r.IntN(3) > 0
	if p.serversEach > 0 {
		p.sharers = oneOf(r, 0, 0, 0, 0, 2, p.controllers, p.controllers)
	}
	p.checkpoints = p.durable && r.IntN(2) == 0
	p.sync = oneOf(r, "", "os")
	p.inPieces = r.IntN(3) == 0
	return p
}

// chooseLoad chooses the sizes of values, the flood, and the size of the cache.
func (p *plan) chooseLoad(r *rand.Rand) {
	p.memoryLimit = 64 << 20
	p.valueSize = oneOf(r, 0, 0, 0, 300, 3000, 40_000)
	p.floodSize = oneOf(r, 0, 0, 4000, 20_000, 50_000, 200_000)
	if p.floodSize > 0 && r.IntN(2) == 0 {
		p.chooseLimit(r)
	}
}

// mayEvict reports whether a key shares its memory with a flood that fills it, under a policy that evicts.
func (p plan) mayEvict(key string) bool {
	flooded := p.keyspaceOf(key).Prefix == p.keyspaceOf(floodPrefix).Prefix
	return p.capacity > 0 && p.policy != policy.None && flooded
}

// external reports whether a replica can have an item without its value.
func (p plan) external() bool { return p.pebble || p.serversEach > 0 }

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// chooseLimit makes the cache so small that a flood fills it.
func (p *plan) chooseLimit(r *rand.Rand) {
	switch {
	case p.pebble && p.controllers > 3: // its least size takes too long to fill
	case p.pebble:
		p.capacity = 39 << 20
	case p.keyspaces != "":
		p.memoryLimit, p.capacity = 20<<20, 20<<20 // a keyspace with 5 % needs that much
	case p.shards > 1 && r.IntN(2) == 0:
		p.keyspaces, p.capacity = floodPrefix+" shards=2 memory=10%", 6<<20
		p.server.Memory = 64 << 20 / int64(max(p.serversEach, 1))
	case p.serversEach > 0:
		p.server.Memory, p.capacity = 8<<20/int64(p.serversEach), 6<<20
	default:
		p.memoryLimit, p.capacity = 8<<20, 8<<20
	}
}

func (p plan) configure(c *controller.Config) {
	c.MemoryLimit, c.HotCache, c.Eviction = p.memoryLimit, p.hotCache, p.policy
	c.ReadLease, c.Hooks.AlwaysInPieces = p.readLease(), p.inPieces
	c.Sync = cmp.Or(p.sync, c.Sync)
	c.WriteAcks = cmp.Or(p.writeAcks, c.WriteAcks)
	if p.checkpoints {
		c.Hooks.LogSegment = 128 << 10
	}
	if p.slowRepair {
		c.RepairRate = int64(max(p.capacity/4, 128<<10))
	}
	if p.pebble {
		c.Backend = "pebble://" + c.DataDir + "/pebble"
	}
	if p.pebble && p.capacity > 0 {
		c.Backend += "?size=64MiB"
	}
}

func (p plan) run(t *testing.T) { p.simulate(t, p.play) }

// simulate runs a test on the cluster of the plan, with a judge.
func (p plan) simulate(t *testing.T, test func(*world)) {
	p.tune = p.configure
	p.judge = newJudge(p)
	p.server.Lost = p.judge.noteLostRecord
	p.server.Stored = p.judge.noteStoredRecord
	simulate(t, p.shape, test)
}

// A run has the same digest twice: for each engine and backend, the first seed with shards, a flood and data-dir.
func TestSimRunsRepeat(t *testing.T) {
	seen := make(map[string]bool)
	for seed := uint64(0); len(seen) < 6; seed++ {
		p := randomPlan(seed)
		kind := fmt.Sprintf("gossip=%v,pebble=%v,servers=%v", p.gossips(), p.pebble, p.serversEach > 0)
		rich := p.shards > 1 && p.floodSize > 0 && p.durable
		cheap := p.controllers == 3 && p.capacity == 0
		if rich && cheap && !seen[kind] {
			seen[kind] = true
			t.Run(kind, func(t *testing.T) { requireRepeats(t, p.run) })
		}
	}
}
