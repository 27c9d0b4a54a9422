package sim

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

const sharedLimit = 16 << 20

// sharedCache has room for about 950 items of largeFiller.
func sharedCache(eviction policy.Eviction) func(*controller.Config) {
	return func(c *controller.Config) { c.MemoryLimit, c.MaxItemSize, c.Eviction = sharedLimit, 64<<10, eviction }
}

var largeFiller = strings.Repeat("f", 16000)

// pour stores keys through one connection, in pipelines of some size with a pause after each, and returns
// how many were stored.
func (w *world) pour(m *machine, keys []string, value string, pipeline int, pause time.Duration) (stored int) {
	w.t.Helper()
	c, err := w.target(m).Connect(clientTimeout)
	w.must(err)
	defer c.Close()
	replies := bufio.NewScanner(c)
	for chunk := range slices.Chunk(keys, pipeline) {
		var commands bytes.Buffer
		for _, key := range chunk {
			fmt.Fprintf(&commands, "set %s 0 0 %d\r\n%s\r\n", key, len(value), value)
		}
		c.SetDeadline(time.Now().Add(clientTimeout))
		_, err := c.Write(commands.Bytes())
		w.must(err)
		for range chunk {
			if !replies.Scan() {
				w.t.Fatalf("%v does not respond: %v", m, replies.Err())
			}
			if replies.Text() == "STORED" {
				stored++
			}
		}
		time.Sleep(pause)
	}
	return stored
}

// pourAll is pour of largeFiller at 8 MB a second, and fails unless all keys are stored.
func (w *world) pourAll(m *machine, keys []string) []string {
	w.t.Helper()
	if stored := w.pour(m, keys, largeFiller, 10, 20*time.Millisecond); stored != len(keys) {
		w.t.Fatalf("%v has stored %d of %d items", m, stored, len(keys))
	}
	return keys
}

// fullest returns the memory of the controller that uses the most, in percent of sharedLimit.
func (w *world) fullest() (percent int64) {
	w.t.Helper()
	p, err := w.placement(w.running()[0])
	w.must(err)
	for _, c := range p.Controllers {
		percent = max(percent, c.Bytes*100/sharedLimit)
	}
	return percent
}

// requireSettled fails unless, after a pause, the fullest controller is nearly full and within its limit, and
// the replicas of all shards agree. It returns those of some keys that are kept.
func (w *world) requireSettled(all []string) (kept []string) {
	w.t.Helper()
	time.Sleep(5 * time.Second)
	if percent := w.fullest(); percent < 75 || percent > 100 {
		w.t.Errorf("the fullest controller has %d %% of its limit", percent)
	}
	outcomes, err := history.ReadAll(w.target(w.running()[0]), all)
	w.must(err)
	kept = having(history.Hit, outcomes)
	sample := kept[:min(len(kept), 100)]
	w.must(errors.Join(w.have(sample, largeFiller), w.have(having(history.Miss, outcomes), "")))
	p, err := w.placement(w.running()[0])
	w.must(err)
	for _, sh := range p.Shards {
		if slices.ContainsFunc(sh.Replicas, func(r status.Replica) bool { return r.Items != sh.Items }) {
			w.t.Errorf("the replicas of a shard differ: %+v", sh)
		}
	}
	return kept
}

// sizes returns the number of items of each shard, the largest last.
func (w *world) sizes() (items []int64) {
	w.t.Helper()
	p, err := w.placement(w.running()[0])
	w.must(err)
	for _, sh := range p.Shards {
		items = append(items, sh.Items)
	}
	slices.Sort(items)
	return items
}

func TestSimOneShardTakesTheMemoryOfAll(t *testing.T) {
	s := shape{controllers: 3, shards: 16, tune: func(c *controller.Config) { c.MemoryLimit = 16 << 20 }}
	everyLevel(t, outerLevels, s, func(w *world) {
		if stored := w.pour(w.n(1), keys(`feed:{"page":1}:user:`, 30_000), strings.Repeat("v", 200), 500, 0); stored != 30_000 {
			w.t.Fatalf("%d items are stored", stored)
		}
		value := strings.Repeat("v", 1<<20) // more than a share
		large := w.fill(w.n(2), "large", 1, value)
		time.Sleep(5 * time.Second)
		w.must(w.have(large, value))
		if items := w.sizes(); items[15] < 30_000 {
			w.t.Errorf("the shards have %v items", items)
		}
	})
}

// With five controllers and two replicas, no two controllers have the same shards.
func TestSimShardsShareMemoryByNeed(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 5, shards: 10, replicas: 2, tune: sharedCache(policy.Adaptive)}, func(w *world) {
		few := keys("few", 500)
		w.pour(w.n(1), few, "v", 100, time.Second)
		hot := w.pourAll(w.n(1), keys("{hot}", 1200))
		if kept := w.requireSettled(hot); len(kept) < 800 {
			w.t.Errorf("the only shard in use keeps %d items", len(kept))
		}

		before := w.sizes()
		w.pour(w.n(2), few, largeFiller, 5, 40*time.Millisecond) // slowly enough for the reserve
		w.requireSettled(hot)
		if after := w.sizes(); !slices.Equal(before[:9], after[:9]) || after[9] >= before[9] {
			w.t.Errorf("only the largest shard should evict: %v items, then %v", before, after)
		}

		for batch := range 12 {
			w.pourAll(w.n(1+batch%5), keys(fmt.Sprint("even-", batch, "-"), 250))
			if percent := w.fullest(); percent > 105 {
				w.t.Errorf("under load a controller has %d %% of its limit", percent)
			}
		}
		w.requireSettled(hot)
		if items := w.sizes(); items[0] < items[9]*9/10 {
			w.t.Errorf("under an even load the shards have %v items", items)
		}
	})
}

// Each of three controllers follows in one shard, and leads another that has a different follower.
func TestSimFollowerLimitsItsLeader(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 3, replicas: 2, tune: sharedCache(policy.Adaptive)}, func(w *world) {
		var all []string
		for tag := range 6 {
			all = append(all, w.pourAll(w.n(1), keys(fmt.Sprint("{", tag, "}"), 1000))...)
			w.requireSettled(all[len(all)-50:])
		}
	})
}

func TestSimBorrowedMemorySurvivesFaults(t *testing.T) {
	bothStorages(t, outerLevels, shape{controllers: 3, shards: 4, tune: sharedCache(policy.Adaptive)}, func(w *world) {
		hot := w.pourAll(w.n(1), keys("{hot}", 800))
		time.Sleep(history.ReplicationDelay)
		w.kill(w.n(3))
		time.Sleep(10 * time.Second)
		w.start(w.n(3))
		w.awaitHealthy()
		w.partition(w.n(1))
		time.Sleep(10 * time.Second)
		w.heal()
		w.awaitHealthy()
		for _, replicas := range []int{1, 2} {
			w.must(w.setReplicas(w.n(1), replicas))
			time.Sleep(time.Second)
			w.awaitHealthy()
		}
		if kept := w.requireSettled(hot); len(kept) != len(hot) {
			w.t.Errorf("%d of %d items are kept", len(kept), len(hot))
		}
	})
}

func TestSimShardsWithoutEvictionShareMemory(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 4, tune: sharedCache(policy.None)}, func(w *world) {
		hot := keys("{hot}", 1100)
		stored := w.pour(w.n(1), hot, largeFiller, 10, 20*time.Millisecond)
		time.Sleep(time.Second)
		if more := w.pour(w.n(2), keys("other", 100), largeFiller, 1, 20*time.Millisecond); stored < 900 || more > 4 {
			w.t.Errorf("%d items were stored in one shard, and then %d in all", stored, more)
		}
		if kept := w.requireSettled(hot); len(kept) != stored {
			w.t.Errorf("%d of %d items are kept", len(kept), stored)
		}
	})
}

func TestSimHashTagsOff(t *testing.T) {
	off := func(c *controller.Config) { c.NoHashTags = true }
	requireSpread := func(w *world, all []string) {
		w.must(w.have(all, "v"))
		if items := w.sizes(); items[0] == 0 {
			w.t.Errorf("the shards have %v items", items)
		}
	}
	t.Run("bootstrap", func(t *testing.T) {
		simulate(t, shape{level: eventual, controllers: 3, shards: 4, tune: off}, func(w *world) {
			requireSpread(w, w.fill(w.n(1), "{tag}", 100, "v"))
			w.tune = nil
			other := w.addMachine()
			w.start(other)
			time.Sleep(30 * time.Second)
			if _, err := other.exited(); err == nil || !strings.Contains(err.Error(), "hash-tags = false") {
				t.Errorf("a controller with tags: %v", err)
			}
		})
	})
	t.Run("resharding", func(t *testing.T) {
		simulate(t, shape{level: linearizable, controllers: 3, shards: 1}, func(w *world) {
			all := w.fill(w.n(1), "{tag}", 100, "v")
			w.tune = off
			for _, m := range w.machines {
				if m != w.n(1) {
					if err := w.reshard(m, 4, 3); err == nil || !strings.Contains(err.Error(), "hash-tags") {
						t.Errorf("while the controllers differ: %v", err)
					}
				}
				w.restart(m)
				w.awaitHealthy()
			}
			w.must(w.reshard(w.n(1), 4, 3))
			w.await("the cluster has shards", func() error {
				_, err := w.placement(w.n(1))
				return err
			})
			w.awaitHealthy()
			requireSpread(w, all)
		})
	})
}

func TestSimKeyspacesBorrowFreeMemory(t *testing.T) {
	s := shape{controllers: 3, keyspaces: "img: level=sequential memory=10%", tune: sharedCache(policy.Adaptive)}
	twoLayouts(t, s, func(w *world) {
		borrowed := w.pourAll(w.n(1), keys("img:", 350))
		w.migrate("img:", "level=causal")
		borrowed = append(borrowed, w.pourAll(w.n(1), keys("img:more", 450))...)
		w.restart(w.n(2))
		w.awaitHealthy()
		if kept := w.requireSettled(borrowed); len(kept) != len(borrowed) {
			w.t.Errorf("%d of %d items are kept in free memory", len(kept), len(borrowed))
		}
		w.awaitValues(w.pourAll(w.n(2), keys("entitled", 700)), largeFiller)
		w.pourAll(w.n(2), keys("more", 400))
		if kept := w.requireSettled(borrowed); len(kept) < 60 || len(kept) > 105 {
			w.t.Errorf("%d items are kept, want about a tenth of the memory", len(kept))
		}
	})
}
