package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

// A migration to fewer shards needs more room than the number of its replicas shows, which the judge must know.

// migration has the numbers of the shards before an operator has asked for one.
type migration struct {
	all     []int
	sources []int // those of the keyspace that it replaces
}

// expectMigration is called before the keyspace with a prefix is changed.
func (j *judge) expectMigration(before status.Placement, prefix string) {
	m := migration{all: []int{0}} // the metadata group
	for _, sh := range before.Shards {
		m.all = append(m.all, sh.Shard)
		if sh.Keyspace == prefix {
			m.sources = append(m.sources, sh.Shard)
		}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.migrations = append(j.migrations, m)
}

// forgetMigrations is called when all have ended. The shards of a later keyspace would pass for the targets of an aborted one.
func (j *judge) forgetMigrations() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.migrations = nil
}

// mergedInto returns, for each new shard that is about to replace the shard of h, how many such shards it takes.
func (j *judge) mergedInto(h *holder, replicas []*holder) map[int]int {
	j.mu.Lock()
	defer j.mu.Unlock()
	targets := make(map[int]int)
	for _, m := range slices.Backward(j.migrations) {
		if !slices.Contains(m.sources, h.mapNumber()) {
			continue
		}
		for _, other := range replicas {
			if !slices.Contains(m.all, other.number) {
				targets[other.number] = 0
			}
		}
		for number := range targets {
			targets[number] = len(m.sources) / len(targets)
		}
		break
	}
	return targets
}

// A controller with one of five shards gets the copies of all five. So each shard keeps almost a sixth of the memory.
func TestSimMergeEvictsOnlyForItsCopies(t *testing.T) {
	const limit, size = 8 << 20, 10_000
	for name, c := range map[string]struct{ items, least int }{"too many": {1200, 450}, "all fit": {400, 400}} {
		t.Run(name, func(t *testing.T) {
			p := plan{level: sequential, controllers: 5, shards: 5, replicas: 1, memoryLimit: limit, capacity: limit, policy: policy.LRU}
			p.simulate(t, func(w *world) {
				s := &story{world: w, plan: p, load: w.startLoad(w.machines, time.Hour, history.Registers)}
				w.pour(w.n(1), keys("k", c.items), strings.Repeat("v", size), 10, 10*time.Millisecond)
				before, err := w.placement(w.n(1))
				w.must(err)
				w.judge.expectMigration(before, "")
				w.must(w.setKeyspace(w.n(1), "", "shards=1"))
				w.awaitHealthy()
				s.requireNoObjections()
				if kept := w.firstShard().Items; kept < int64(c.least) {
					w.t.Errorf("%d items are left, want at least %d", kept, c.least)
				}
			})
		})
	}
}
