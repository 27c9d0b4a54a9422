package sim

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/resource/budget"
)

const smallLimit = 32 << 20

func withSmallLimit(c *controller.Config) { c.MemoryLimit = smallLimit }

// watchBuffers samples the buffers of some machines until the returned function is called. That fails the test
// if one has exceeded its limit by more than the largest unit that it counts.
func (w *world) watchBuffers(machines ...*machine) (finish func()) {
	limits := budget.New(smallLimit)
	most := map[string]int64{
		"commands": limits.Commands.Limit() + 1<<20,
		"uploads":  limits.Uploads.Limit(),
		"log":      limits.Log.Limit() + 4<<20,
		"peers":    limits.Peers.Limit(),
	}
	peaks := make(map[string]int64)
	stop, done := make(chan struct{}), make(chan struct{})
	w.tasks.Go(func() {
		defer close(done)
		for {
			for _, m := range machines {
				stats := w.stats(m)
				for part := range most {
					bytes, _ := strconv.ParseInt(stats["buffer_bytes_"+part], 10, 64) // finish checks that there are some
					peaks[part] = max(peaks[part], bytes)
				}
			}
			select {
			case <-stop:
				return
			case <-w.t.Context().Done():
				return
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
	return func() {
		close(stop)
		<-done
		for part, peak := range peaks {
			if peak > most[part] || peaks["log"] == 0 {
				w.t.Errorf("%s had %d KiB, and may have %d", part, peak>>10, most[part]>>10)
			}
		}
	}
}

// crowd has so many clients send sets to the machines, each some times, and returns when all are stored.
func (w *world) crowd(clients, times int, at []*machine, keys []string, size int) {
	sets, stored := setsOf(keys, size), strings.Repeat("STORED\r\n", len(keys))
	var running sync.WaitGroup
	var report sync.Once
	for i := range clients {
		p := w.pipeline(at[i%len(at)])
		running.Go(func() {
			defer p.Close()
			for range times {
				if err := p.ask(sets, stored); err != nil {
					report.Do(func() { w.t.Error(err) })
					return
				}
			}
		})
	}
	running.Wait()
}

// Under overload every buffer stays within its limit, no write fails, and no follower needs a state transfer.
func TestSimBuffersUnderOverload(t *testing.T) {
	for name, c := range map[string]struct {
		shards, clients int
		keys            []string
		size            int
	}{
		"large values":         {1, 90, keys("key", 1), 1_000_000},
		"large values, shards": {12, 24, keys("key", 4), 1_000_000},
		"pipelines":            {1, 900, keys("key", 32), 1000},
		"single sets":          {1, 3000, keys("key", 1), 1000},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, shape{controllers: 3, shards: c.shards, tune: withSmallLimit}, func(w *world) {
				w.net.SetQuality(10*time.Millisecond, 0)
				transfers := w.journal.count("fetching a snapshot")
				finish := w.watchBuffers(w.machines...)
				w.crowd(c.clients, 1, w.machines, c.keys, c.size)
				finish()
				if more := w.journal.count("fetching a snapshot") - transfers; more > 0 {
					w.t.Errorf("%d state transfers", more)
				}
			})
		})
	}
}

// What waits for a paused peer stays within the limits, and the peer catches up.
func TestSimBuffersWithAPausedPeer(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, tune: withSmallLimit}, func(w *world) {
		w.freeze(w.n(3))
		rest := w.except(w.n(3))
		for _, m := range rest {
			w.await("writes succeed", func() error { return w.pipelineOnce(m, setsOf(keys("key", 1), 1), "STORED\r\n") })
		}
		finish := w.watchBuffers(rest...)
		w.crowd(4, 10, rest, keys("key", 4), 500_000)
		finish()
		last := w.fill(w.n(1), "last", 10, "v")
		w.heal()
		w.awaitHealthy()
		w.awaitValues(last, "v")
	})
}

// pipelineOnce asks on a connection of its own.
func (w *world) pipelineOnce(m *machine, commands, reply string) error {
	p := w.pipeline(m)
	defer p.Close()
	return p.ask(commands, reply)
}

// Uploads that stop for a while are all stored. If they stop for good, they are closed or refused, and others
// get their memory.
func TestSimStalledUploads(t *testing.T) {
	const clients, size = 30, 1_000_000
	set := setsOf(keys("key", 1), size)
	head, rest := set[:size*9/10], set[size*9/10:]
	for _, pause := range []time.Duration{4 * time.Second, 20 * time.Second} {
		t.Run(fmt.Sprint(pause), func(t *testing.T) {
			everyLevel(t, []consistency.Level{eventual}, shape{controllers: 2, tune: withSmallLimit}, func(w *world) {
				var connections []*pipeline
				for range clients {
					connections = append(connections, w.pipeline(w.n(1)))
				}
				resume := time.Now().Add(pause)
				finish := w.watchBuffers(w.n(1))
				var uploads sync.WaitGroup
				for _, p := range connections {
					uploads.Go(func() {
						defer p.Close()
						io.WriteString(p, head) // the read reports an error
						time.Sleep(time.Until(resume))
						err := p.ask(rest, "STORED\r\n")
						switch {
						case (err == nil) != (pause < 5*time.Second):
							w.t.Errorf("the upload has ended with %v", err)
						case err != nil && strings.Contains(err.Error(), "SERVER_ERROR busy"):
							if err := p.ask("get none\r\n", "END\r\n"); err != nil {
								w.t.Errorf("after the refusal: %v", err)
							}
						}
					})
				}
				time.Sleep(3 * time.Second)
				w.must(w.pipelineOnce(w.n(1), setsOf(keys("light", 32), 1000), strings.Repeat("STORED\r\n", 32)))
				if !time.Now().Before(resume) {
					w.t.Error("small values have waited for the uploads")
				}
				began := time.Now()
				w.must(w.pipelineOnce(w.n(1), set, "STORED\r\n"))
				if took := time.Since(began); took > 3*time.Second {
					w.t.Errorf("a complete upload took %v", took)
				}
				uploads.Wait()
				finish()
			})
		})
	}
}

// Large values of an eventual keyspace leave the connections between controllers to a linearizable one.
// Its writes complete within op-timeout, though the links need many times as long for the values.
func TestSimKeyspacesShareTheLinks(t *testing.T) {
	s := shape{controllers: 3, shards: 3, keyspaces: "lock: level=linearizable"}
	everyLevel(t, []consistency.Level{eventual}, s, func(w *world) {
		w.net.SetQuality(20*time.Millisecond, 0)
		var flood sync.WaitGroup
		flood.Go(func() { w.crowd(30, 2, w.machines, keys("key", 3), 1_000_000) })
		for i := range 12 {
			if err := w.pipelineOnce(w.machines[i%3], setsOf(keys("lock:", 1), 10), "STORED\r\n"); err != nil {
				w.t.Errorf("write %d: %v", i, err)
			}
		}
		flood.Wait()
	})
}

// Tombstones that would outgrow their buffer in the usual ten seconds are collected sooner, and nothing returns.
func TestSimTombstonesOfManyDeletes(t *testing.T) {
	const keysPerSecond, seconds = 9000, 18
	for level, shards := range map[consistency.Level]int{causal: 1, eventual: 3} {
		everyLevel(t, []consistency.Level{level}, shape{controllers: 3, shards: shards, tune: withSmallLimit}, func(w *world) {
			kept := w.fill(w.n(2), "kept", 50, "v")
			p := w.pipeline(w.n(1))
			defer p.Close()
			var doomed []string
			for round := range seconds * 10 {
				next := time.Now().Add(time.Second / 10)
				doomed = keys(fmt.Sprint("doomed", round, "-"), keysPerSecond/10)
				w.must(p.ask(setsOf(doomed, 1), strings.Repeat("STORED\r\n", len(doomed))))
				w.must(p.ask("delete "+strings.Join(doomed, "\r\ndelete ")+"\r\n", strings.Repeat("DELETED\r\n", len(doomed))))
				if bytes := w.stat(w.n(3), "buffer_bytes_tombstones"); int64(bytes) > budget.New(smallLimit).Tombstones() {
					w.t.Fatalf("tombstones take %d KiB in round %d", bytes>>10, round)
				}
				time.Sleep(time.Until(next))
			}
			time.Sleep(settling)
			w.must(w.have(doomed, ""))
			w.must(w.have(kept, "v"))
		})
	}
}

// While a peer is absent no tombstone can be dropped. Once they take half of the limit, writes slow down, and none fails.
func TestSimTombstonesForAnAbsentPeerSlowWritesDown(t *testing.T) {
	const limit, batch = 8 << 20, 32
	tune := func(c *controller.Config) { c.MemoryLimit = limit }
	everyLevel(t, []consistency.Level{eventual}, shape{controllers: 3, shards: 1, tune: tune}, func(w *world) {
		kept := w.fill(w.n(2), "kept", 50, "v")
		w.awaitValues(kept, "v")
		w.partition(w.n(3))
		p := w.pipeline(w.n(1))
		defer p.Close()
		var doomed []string
		churn := func(round int) time.Duration {
			began := time.Now()
			doomed = keys(fmt.Sprint("doomed", round, "-"), batch)
			w.must(p.ask(setsOf(doomed, 1), strings.Repeat("STORED\r\n", batch)))
			w.must(p.ask("delete "+strings.Join(doomed, "\r\ndelete ")+"\r\n", strings.Repeat("DELETED\r\n", batch)))
			return time.Since(began)
		}
		for round, end := 0, time.Now().Add(20*time.Second); time.Now().Before(end); round++ {
			time.Sleep(2*time.Millisecond - churn(round))
		}
		most := budget.New(limit).Tombstones() + limit/2
		if bytes := int64(w.stat(w.n(2), "buffer_bytes_tombstones")); bytes < most || bytes > most+most/50 {
			w.t.Errorf("tombstones take %d KiB, want a little more than %d", bytes>>10, most>>10)
		}
		began := time.Now()
		w.must(p.ask(setsOf([]string{"light"}, 1), "STORED\r\n"))
		if took := time.Since(began); took < 50*time.Millisecond || took > 100*time.Millisecond {
			w.t.Errorf("a single write took %v", took)
		}
		if took := churn(-1); took < 1600*time.Millisecond {
			w.t.Errorf("two batches took %v, want four fifths of op-timeout for each", took)
		}
		began = time.Now()
		w.must(w.put(w.n(1), "heavy", strings.Repeat("v", 3000)))
		if took := time.Since(began); took < 800*time.Millisecond || took > time.Second {
			w.t.Errorf("a write over HTTP took %v", took)
		}
		if waited := w.metric(w.n(1), "attune_admission_wait_seconds_sum", "tombstones"); waited < 2 {
			w.t.Errorf("the metric has %d s of waiting", waited)
		}

		w.heal()
		w.await("writes are quick again", func() error {
			if took := churn(-2); took > 40*time.Millisecond {
				return fmt.Errorf("two batches took %v", took)
			}
			return nil
		})
		time.Sleep(settling)
		w.must(w.have(doomed, ""))
		w.must(w.have(kept, "v"))
	})
}

// A controller whose disk takes nothing drops the updates of its peers, once these have filled its queue twice.
func TestSimQueueOfAFullDiskIsBounded(t *testing.T) {
	secondIsFull := func(c *controller.Config) {
		withSmallLimit(c)
		if c.Name == "n2" {
			c.Backend = "pebble://" + c.DataDir + "/pebble?reserve=1PiB"
		}
	}
	simulateStart(t, shape{level: eventual, controllers: 2, durable: true, tune: secondIsFull}, func(w *world) {
		w.start(w.machines...)
		time.Sleep(10 * time.Second)
		w.crowd(1, 1, w.machines[:1], keys("key", 28), 1_000_000)
		time.Sleep(5 * time.Second)
		queued, err := strconv.ParseInt(w.stats(w.n(2))["buffer_bytes_backend"], 10, 64)
		w.must(err)
		if limit := budget.New(smallLimit).Backend.Limit(); queued < limit || queued > 2*limit+1<<20 {
			w.t.Errorf("%d bytes are queued, with a limit of %d", queued, limit)
		}
	})
}

// One large value makes a backend count as slow. That must end when the value is stored, and not with the next tick.
func TestSimWritersContinueWhenBackendsHaveCaughtUp(t *testing.T) {
	tune := func(c *controller.Config) {
		c.Backend, c.MemoryLimit, c.MaxItemSize = "pebble://"+c.DataDir+"/pebble", 32<<20, 4<<20
	}
	simulate(t, shape{level: causal, controllers: 2, durable: true, tune: tune}, func(w *world) {
		const values, tick = 8, 50 * time.Millisecond
		began := time.Now()
		stored := w.pour(w.n(1), keys("large", values), strings.Repeat("v", 3<<20), 1, 0)
		if took := time.Since(began); stored != values || took > values*tick/4 {
			w.t.Errorf("%d of %d values were stored in %v", stored, values, took)
		}
	})
}
