package sim

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/replica/policy"
)

// Reshardings and migrations of caches that are full.

func (w *world) keyspaceTable() (all status.Keyspaces) {
	w.t.Helper()
	w.must(w.get(w.n(1), "/keyspaces", &all))
	return all
}

// items returns the number of items in the cluster.
func (w *world) items() (n int64) {
	p, err := w.placement(w.n(1))
	if err != nil {
		return int64(w.figure(w.n(1), "curr_items"))
	}
	for _, sh := range p.Shards {
		n += sh.Items
	}
	return n
}

// divide is attune shards in a cluster with one shard, and migrate is attune keyspace set. They return the number of
// evictions that the command prints.
func (w *world) divide(shards, replicas int) int64 {
	w.t.Helper()
	w.must(w.reshard(w.n(1), shards, replicas))
	var progress status.Resharding
	w.must(cmp.Or(w.awaitResharding(w.n(1)), w.get(w.n(1), "/shards/progress", &progress)))
	return progress.Evicted
}

func (w *world) migrate(prefix string, options ...string) int64 {
	w.t.Helper()
	w.must(w.setKeyspace(w.n(1), prefix, options...))
	return w.keyspaceTable().Last.Evicted
}

// leeway is what a change of a full cache may take, in percent.
type leeway struct {
	memory      int   // of the limit, after each copy
	overcounted int64 // of all items: those that it reports as evicted, although they stay
}

var (
	oneStep = leeway{memory: 102, overcounted: 2}
	// The indexes of nearly empty shards may exceed the limit by a 16th.
	piecemeal = leeway{memory: 106, overcounted: 2}
	// The source has to evict so fast that it lags, and meets items that have just moved.
	shrinking = leeway{memory: 110, overcounted: 8}
)

// changeFull overfills a sharedCache, and makes a change. It requires that the items in use stay, and some percent of
// all; that the others are counted; and that the copies fit.
func (w *world) changeFull(prefix string, percent int64, most leeway, change func() (evicted int64)) {
	w.t.Helper()
	used := w.pourAll(w.n(1), keys(prefix+"used", 40))
	for _, round := range keys(prefix, len(w.machines)*3) {
		w.pourAll(w.n(1), keys(round+"-", 200))
		w.useAll(used)
	}
	time.Sleep(time.Second)
	before := w.items()
	w.onStep.Store(new(func(m *machine, c config.Change, step int) {
		if c == config.Migration && step == migrationCopied && w.stat(m, "item_memory_bytes") > sharedLimit*most.memory/100 {
			w.t.Errorf("%s: %v has %d bytes after its copy", prefix, m, w.stat(m, "item_memory_bytes"))
		}
	}))
	evicted := change()
	time.Sleep(3 * time.Second)
	after := w.items()
	w.t.Logf("%s: %d of %d items are kept", prefix, after, before)
	if uncounted := before - after - evicted; after < before*percent/100 || uncounted > before/50 || -uncounted > before*most.overcounted/100 {
		w.t.Errorf("%s: %d of %d items are kept, and %d reported as evicted", prefix, after, before, evicted)
	}
	w.must(w.have(used, largeFiller))
}

// useAll uses items at n2, and fails if one is missing.
func (w *world) useAll(keys []string) {
	w.t.Helper()
	if absent := w.topClients([]*machine{w.n(2)})[0].each("mg %s", keys); len(absent) > 0 {
		w.t.Fatalf("%d items in use are missing", len(absent))
	}
}

func TestSimFullCacheGetsAnotherServer(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, replicas: 2, hash: "ketama", tune: sharedCache(policy.Adaptive)}, func(w *world) {
		w.start(w.addMachine())
		w.awaitHealthy()
		w.changeFull("a", 99, piecemeal, func() int64 { return w.migrate("", "client-hashing="+w.hashing(w.hash, w.machines...).String()) })
		w.requireSettled(w.pourAll(w.n(1), keys("more", 1500)))
	})
}

func TestSimFullCacheIsDivided(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, tune: sharedCache(policy.Adaptive)}, func(w *world) {
		w.changeFull("a", 93, piecemeal, func() int64 { return w.divide(3, 2) }) // the third replica frees its room only afterwards
		w.changeFull("b", 90, piecemeal, func() int64 { return w.migrate("", "shards=6") })
		w.changeFull("c", 93, piecemeal, func() int64 { return w.migrate("", "level=causal") })
		w.changeFull("d", 66, shrinking, func() int64 { return w.migrate("", "shards=1") }) // one shard has room for 70 %
	})
}

func TestSimFullKeyspaceIsRemoved(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 2, replicas: 2, keyspaces: "img: memory=50%", tune: sharedCache(policy.Adaptive)}, func(w *world) {
		w.pourAll(w.n(1), keys("other", 600))
		w.changeFull("img:", 65, oneStep, func() int64 {
			w.must(w.changeKeyspace(w.n(1), "action", "remove", "prefix", "img:"))
			return w.keyspaceTable().Last.Evicted
		})
	})
}

// A change whose first piece fails costs next to nothing, and the shard gets its whole limit back.
func TestSimFailedChangeRestoresTheLimit(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, tune: sharedCache(policy.Adaptive)}, func(w *world) {
		w.pourAll(w.n(1), keys("a", 1100))
		full, hasRoom := w.items(), w.atStep(config.Migration, migrationHasRoom)
		w.must(w.reshard(w.n(1), 2, 3))
		<-hasRoom
		w.kill(w.n(3))
		if err := w.awaitResharding(w.n(1)); err == nil || w.items() < full*98/100 {
			w.t.Fatalf("%d of %d items are left: %v", w.items(), full, err)
		}
		time.Sleep(10 * time.Second)
		w.pourAll(w.n(1), keys("b", 700))
		if now := w.items(); now < full*9/10 {
			w.t.Errorf("it holds %d items, and held %d", now, full)
		}
	})
}

// The servers must not choose the items that go.
func TestSimFullServersAreDivided(t *testing.T) {
	everyLevel(t, outerLevels, trio(), func(w *world) {
		used := w.stream(w.n(1), "used", 20, 0)
		for i, change := range []func() int64{func() int64 { return w.divide(2, 3) }, func() int64 { return w.migrate("", "shards=3") }} {
			for _, round := range keys("ab"[i:], 8) {
				w.useAll(used)
				w.stream(w.n(1), round+"-", 50, 0)
			}
			w.useAll(used)
			evicted := change()
			time.Sleep(10 * time.Second)
			w.must(w.have(used, fillerValue))
			if lost := w.serverTotals().Evictions; lost > 0 || w.items() < serverItems*85/100 {
				w.t.Errorf("%d items are kept; attune has evicted %d, and the servers %d", w.items(), evicted, lost)
			}
		}
	})
}

func TestSimFullServersWithoutEvictionAreNotDivided(t *testing.T) {
	s := trio()
	s.tune = func(c *controller.Config) { c.HotCache, c.Eviction = 0, policy.None }
	twoLayouts(t, s, func(w *world) {
		all := w.stream(w.n(1), "item", serverItems*3/4, 0)
		var err error
		if w.sharded() {
			err = w.setKeyspace(w.n(1), "", "shards=3")
		} else {
			err = w.reshard(w.n(1), 2, 3)
		}
		if err == nil || !strings.Contains(err.Error(), "give the servers of the backend more memory") {
			w.t.Errorf("got %v", err)
		}
		w.must(w.have(all, fillerValue))
	})
}

// A keyspace has its share only on the controllers that hold it.
func TestSimKeyspaceStrandsNoMemory(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 6, shards: 6, replicas: 2, tune: sharedCache(policy.Adaptive)}, func(w *world) {
		w.changeFull("a", 78, oneStep, func() int64 { return w.migrate("img:", "level=eventual", "memory=50%") })
		w.pourAll(w.n(1), keys("img:", 600))
		time.Sleep(time.Second)
		p, err := w.placement(w.n(1))
		w.must(err)
		for _, c := range p.Controllers {
			if percent := c.Bytes * 100 / sharedLimit; percent < 90 || percent > 100 {
				w.t.Errorf("%s has %d %% of its limit", c.Controller, percent)
			}
		}
		if img := p.Keyspaces.All[0]; img.Holders != 2 || img.Full < 95 {
			w.t.Errorf("%+v", img)
		}
	})
}

func TestSimKeyspaceStrandsNoServers(t *testing.T) {
	s := trio()
	s.level, s.shards, s.replicas, s.keyspaces = eventual, 3, 1, "img: memory=50%"
	simulate(t, s, func(w *world) {
		w.stream(w.n(1), "item", 4*serverItems, 0)
		w.stream(w.n(1), "img:", serverItems, 0)
		if lost := w.serverTotals().Evictions; lost > 0 || w.items() < 3*serverItems*9/10 {
			w.t.Errorf("%d items are kept, and the servers have evicted %d", w.items(), lost)
		}
	})
}
