package sim

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

// What a resharding or a migration does to items when nothing fails.

// awaitShards waits until a resharding has ended with success.
func (w *world) awaitShards() {
	w.t.Helper()
	w.await("the cluster has shards", func() error { return w.get(w.n(1), "/shards", nil) })
	for _, m := range w.running() {
		if coordinates := w.get(m, "/shards/progress", nil) == nil; coordinates {
			w.must(w.awaitResharding(m))
		}
	}
	w.awaitHealthy()
}

// An item is in its new shard what it was before, also if it has changed after it was copied.
func TestSimReshardingKeepsItems(t *testing.T) {
	everyLevel(t, []consistency.Level{sequential, causal}, shape{controllers: 3}, func(w *world) {
		c, large := w.pipeline(w.n(2)), strings.Repeat("0123456", 100_000)
		w.must(c.ask("ms plain 1 F7 T100 E42\r\np\r\nms stale 1 E43\r\ns\r\nmd stale I E44\r\nmg stale\r\n", "HD\r\nHD\r\nHD\r\nHD X W\r\n"))
		w.must(c.ask("ms changed 1\r\n1\r\nms deleted 1\r\nd\r\nms large 700000\r\n"+large+"\r\n", "HD\r\nHD\r\nHD\r\n"))
		var acted [2]error
		w.onStep.Store(new(func(m *machine, change config.Change, step int) {
			switch {
			case change != config.Migration:
			case step == migrationCopied && m == w.n(1): // it has the source
				acted[0] = c.ask("ma changed E45\r\nmd deleted\r\nms added 1 ME\r\na\r\ntouch plain 500\r\n", "HD\r\nHD\r\nHD\r\nTOUCHED\r\n")
			case step == migrationHolds && m == w.n(2):
				acted[1] = c.ask("ms held 1\r\nh\r\n", "")
			}
		}))
		w.must(w.reshard(w.n(1), 4, 1))
		w.awaitShards()
		w.must(errors.Join(acted[0], acted[1], c.ask("", "HD\r\n")))
		for _, m := range w.machines {
			w.say(m, "mg plain v f c\r\nmg stale v c\r\nmg changed v c\r\nmg deleted\r\nmg added v\r\nmg held v\r\nmg large v\r\n",
				"VA 1 f7 c42\r\np\r\nVA 1 c44 Z X\r\ns\r\nVA 1 c45\r\n2\r\nEN\r\nVA 1\r\na\r\nVA 1\r\nh\r\nVA 700000\r\n"+large+"\r\n")
		}
		ttl := w.pipeline(w.n(3))
		w.must(ttl.ask("mg plain t\r\n", ""))
		var left int
		_, err := fmt.Fscanf(ttl.replies, "HD t%d\r\n", &left)
		if err != nil || left < 490 || left > 501 {
			w.t.Errorf("%d s of 500 are left: %v", left, err)
		}
	})
}

// Without eviction, a resharding that lacks room is refused, and a flush during the copy holds for the copies, too.
func TestSimReshardingRefusesAndFlushes(t *testing.T) {
	limit := func(bytes int64) func(*controller.Config) {
		return func(c *controller.Config) { c.MemoryLimit, c.Eviction = bytes, policy.None }
	}
	simulate(t, shape{level: linearizable, controllers: 1, durable: true, tune: limit(8 << 20)}, func(w *world) {
		m := w.n(1)
		refused := func(cause string) {
			if err := w.reshard(m, 2, 1); err == nil || !strings.Contains(err.Error(), cause) {
				w.t.Fatalf("got %v, want %q", err, cause)
			}
		}
		w.say(m, "flush_all 1000\r\n", "OK\r\n")
		refused("flush_all is pending")
		w.say(m, "flush_all\r\n", "OK\r\n")
		old := w.fill(m, "k", 10, strings.Repeat("v", 500_000))
		refused("raise memory-limit")

		w.tune = limit(32 << 20)
		w.restart(m)
		w.awaitHealthy()
		var flushed error
		w.onStep.Store(new(func(_ *machine, change config.Change, step int) {
			if change == config.Migration && step == migrationCopied {
				flushed = w.pipeline(m).ask("flush_all\r\nset after 0 0 1\r\na\r\n", "OK\r\nSTORED\r\n")
			}
		}))
		w.must(w.reshard(m, 2, 1))
		w.awaitShards()
		w.must(errors.Join(flushed, w.have(old, ""), w.have([]string{"after"}, "a")))
	})
}

// The keys that a copier keeps must fit beside the copies.
func TestSimReshardingCountsKeys(t *testing.T) {
	const n = 20_000 // whose keys take 5 MiB
	limit := func(bytes int64) func(*controller.Config) {
		return func(c *controller.Config) {
			c.Backend = "pebble://" + c.DataDir + "/pebble"
			c.MemoryLimit, c.Eviction = bytes, policy.None
		}
	}
	simulate(t, shape{level: linearizable, controllers: 1, durable: true, tune: limit(8 << 20)}, func(w *world) {
		m, all := w.n(1), keys(strings.Repeat("k", 240), n)
		w.crowd(1, 1, w.machines, all, 1)
		if err := w.reshard(m, 2, 1); err == nil || !strings.Contains(err.Error(), "raise memory-limit") {
			w.t.Fatalf("without room for the keys: %v", err)
		}
		w.tune = limit(16 << 20)
		w.restart(m)
		w.awaitHealthy()
		w.must(w.reshard(m, 2, 1))
		w.awaitShards()
	})
}

// Without a fault, a change under a dense load loses no write, and fails no command.
func TestSimChangesUnderLoad(t *testing.T) {
	everyLevel(t, allLevels, shape{controllers: 3, shards: 1}, func(w *world) {
		w.net.SetQuality(5*time.Millisecond, 0)
		sets := history.UniqueSets
		sets.Prefix = "k:"
		l := w.startLoad(w.machines, 5*time.Millisecond, sets, history.Increments(w.fill(w.n(1), "k:counter", 1, "0")[0]))
		w.must(w.reshard(w.n(1), 2, 2))
		w.awaitShards()
		w.must(w.setKeyspace(w.n(2), "k:", "shards=3"))
		w.noFailures(l.finish())
	})
}

// startCounting gives each of some controllers a client that increments and reads counters of its own, and
// demands the exact reply. The result stops them.
func (w *world) startCounting(at ...*machine) (stop func()) {
	stopped := make(chan struct{})
	var counting sync.WaitGroup
	for _, m := range at {
		c, counters := w.pipeline(m), w.fill(m, "c-"+m.name+"-", 10, "0")
		counting.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stopped:
					return
				case <-w.t.Context().Done():
					return
				case <-time.After(10 * time.Millisecond):
				}
				key, count := counters[i%len(counters)], fmt.Sprint(i/len(counters)+1)
				err := c.ask("incr "+key+" 1\r\nmg "+key+" v\r\n", fmt.Sprintf("%s\r\nVA %d\r\n%s\r\n", count, len(count), count))
				if err != nil && w.t.Context().Err() == nil {
					w.t.Errorf("%s %s: %v", w.journal.stamp(time.Now()), key, err)
					return
				}
			}
		})
	}
	w.tasks.Go(counting.Wait)
	return func() {
		close(stopped)
		counting.Wait()
	}
}

// Counters go through every kind of change of a keyspace while their clients count.
func TestSimKeyspacesChangeUnderLoad(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, replicas: 2, keyspaces: "c-n2-1 level=sequential"}, func(w *world) {
		stop := w.startCounting(w.machines...)
		w.must(w.setKeyspace(w.n(1), "c", "level=eventual", "shards=2"))
		w.must(w.setKeyspace(w.n(2), "c", "level=sequential", "shards=1"))
		w.must(w.changeKeyspace(w.n(3), "action", "remove", "prefix", "c"))
		w.must(w.setKeyspace(w.n(1), "", "shards=3", "level=causal"))
		w.awaitHealthy()
		stop()
		for key, want := range map[string]string{"c-n2-1": "c-n2-1 sequential", "c-n2-2": " causal"} {
			var explained struct{ Keyspace, Level string }
			w.must(w.get(w.n(2), "/explain?key="+key, &explained))
			if got := explained.Keyspace + " " + explained.Level; got != want {
				w.t.Errorf("%s is in %q, want %q", key, got, want)
			}
		}
		w.await("the former shards are closed", func() error {
			const former = 2 + 1 + 1 // shards that the last three changes have emptied; moves close further replicas
			if closed := w.journal.count("closed a replica whose keys have moved"); closed < former*w.replicas {
				return fmt.Errorf("%d replicas are closed", closed)
			}
			return nil
		})
	})
}

// A controller joins and gets its share, leaves for good, and another one is stopped for long. Clients of the
// others notice nothing.
func TestSimMovesUnderLoad(t *testing.T) {
	everyLevel(t, []consistency.Level{linearizable, causal}, shape{controllers: 3, shards: 8, replicas: 2, replaceAfter: 3 * time.Second}, func(w *world) {
		stop := w.startCounting(w.n(1), w.n(2))
		fourth := w.addMachine()
		w.start(fourth)
		w.awaitShare(fourth)
		w.leave(fourth)
		w.must(w.stop(w.n(3)))
		w.awaitHealthy()
		stop()
	})
}
