package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/replica/policy"
)

// Migrations of a full cache to a keyspace without eviction.

// fullCache is a cluster, and the items that nearly fill it.
type fullCache struct {
	shape
	items int
	value string
}

// everyFullCache runs a test over each kind of backend, with an adopted shard and with several. Its sessions are the coldest items of a cache that is nearly full,
// and are a percentage of all.
func everyFullCache(t *testing.T, percent int, test func(w *world, c fullCache, sessions []string)) {
	smallIndex := func(c *controller.Config) {
		usePebble(c)
		c.MemoryLimit, c.HotCache, c.MaxItemSize = 8<<20, 0, 64<<10
	}
	for name, c := range map[string]fullCache{
		"memory":  {shape{controllers: 3, tune: sharedCache(policy.Adaptive)}, 800, largeFiller},
		"servers": {trio(), serverItems * 9 / 10, fillerValue},
		"pebble":  {shape{controllers: 2, durable: true, tune: smallIndex}, 85_000, "v"},
	} {
		t.Run(name, func(t *testing.T) {
			twoLayouts(t, c.shape, func(w *world) {
				sessions := c.store(w, "s:", percent)
				time.Sleep(10 * time.Second)
				c.store(w, "a", 100-percent)
				time.Sleep(time.Second)
				if !w.sharded() {
					w.adopt(3)
				}
				test(w, c, sessions)
			})
		})
	}
}

// store stores a percentage of the items that fill the cache, and returns their keys.
func (c fullCache) store(w *world, prefix string, percent int) []string {
	w.t.Helper()
	all := keys(prefix, c.items*percent/100)
	if stored := w.pour(w.n(1), all, c.value, max(c.items/100, 10), 20*time.Millisecond); stored != len(all) {
		w.t.Fatalf("%d of %d items are stored", stored, len(all))
	}
	return all
}

func TestSimMigrationEvictsNoProtectedItem(t *testing.T) {
	everyFullCache(t, 5, func(w *world, c fullCache, sessions []string) {
		var later []string
		w.onStep.Store(new(func(m *machine, _ config.Change, step int) {
			if m == w.n(1) && step == migrationHasRoom { // clients replace all other items
				later = c.store(w, "s:later", 2)
				c.store(w, "b", 100)
			}
		}))
		if evicted := w.migrate("s:", "eviction=none", "memory=40%"); evicted == 0 {
			w.t.Error("the cache was not full")
		}
		w.must(w.have(sessions, c.value))
		w.must(w.have(later, c.value))
	})
}

func TestSimProtectedItemsThatDoNotFitAreRefused(t *testing.T) {
	everyFullCache(t, 60, func(w *world, _ fullCache, _ []string) {
		before := w.items()
		changes := [][]string{
			{"s:", "eviction=none", "memory=20%"}, // they exceed the new share
			{"s:", "eviction=none", "memory=70%"}, // they exceed the rest
			{"", "eviction=none", "shards=3"},
		}
		for _, change := range changes {
			if err := w.setKeyspace(w.n(1), change[0], change[1:]...); err == nil || !strings.Contains(err.Error(), "do not fit") {
				w.t.Errorf("%v: %v", change, err)
			}
		}
		time.Sleep(3 * time.Second)
		if after := w.items(); after != before || w.keyspaceTable().Last.ID != 0 {
			w.t.Errorf("%d of %d items are left after %+v", after, before, w.keyspaceTable().Last)
		}
	})
}

// The items stay while the source gets its room back, and are then evicted like any others.
func TestSimFailedMigrationEndsItsProtection(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 2, tune: sharedCache(policy.LRU)}, func(w *world) {
		sessions := w.pourAll(w.n(1), keys("s:", 40))
		w.pourAll(w.n(1), keys("a", 750))
		hasRoom := w.atStep(config.Migration, migrationHasRoom)
		w.tasks.Go(func() {
			<-hasRoom
			_, _ = w.command(w.n(2), "/keyspaces", "action", "cancel") // the change reports the outcome
		})
		if err := w.setKeyspace(w.n(1), "s:", "eviction=none", "memory=40%"); err == nil {
			w.t.Fatal("the change was not cancelled")
		}
		w.must(w.have(sessions, largeFiller))
		time.Sleep(3 * time.Second)
		w.pourAll(w.n(1), keys("b", 2500))
		w.must(w.have(sessions, ""))
	})
}
