package sim

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simnet"
)

// setsOf returns a pipeline of sets.
func setsOf(keys []string, size int) string {
	var sets strings.Builder
	for _, key := range keys {
		fmt.Fprintf(&sets, "set %s 0 0 %d\r\n%s\r\n", key, size, strings.Repeat("v", size))
	}
	return sets.String()
}

// Clients send several times as much as the links carry within op-timeout. They are slowed down, and a light
// client is not.
func TestSimOverload(t *testing.T) {
	small := func(c *controller.Config) { c.MemoryLimit = 64 << 20 }
	for name, c := range map[string]struct {
		shards, clients, sets, size int
	}{
		"large values": {1, 90, 1, 500 << 10},
		"pipelines":    {1, 1500, 32, 1000},
		"shards":       {3, 1500, 32, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, []consistency.Level{linearizable}, shape{controllers: 3, shards: c.shards, tune: small}, func(w *world) {
				w.net.SetQuality(30*time.Millisecond, 0)
				light := w.startWriter(w.n(2), history.Set, 0)
				stored := strings.Repeat("STORED\r\n", c.sets)
				var clients sync.WaitGroup
				var report sync.Once
				for i := range c.clients {
					// Each client has its own keys, as a leader would merge the writes of one key.
					p, sets := w.pipeline(w.machines[i%3]), setsOf(keys(fmt.Sprint(i, ":"), c.sets), c.size)
					clients.Go(func() {
						defer p.Close()
						for range 2 {
							if err := p.ask(sets, stored); err != nil {
								report.Do(func() { w.t.Error(err) })
								return
							}
						}
					})
				}
				clients.Wait()
				light.finish()
				if len(light.failures) > 0 {
					w.t.Errorf("the light client: %q", light.failures)
				}
			})
		})
	}
}

// Without a quorum nothing makes room, and batches do not wait for their turn to time out.
func TestSimOverloadWithoutAQuorum(t *testing.T) {
	everyLevel(t, []consistency.Level{linearizable}, shape{controllers: 3}, func(w *world) {
		w.partition(w.n(1))
		set, began := setsOf(keys("key", 1), 500<<10), time.Now()
		var clients sync.WaitGroup
		for range 50 {
			p := w.pipeline(w.n(1))
			clients.Go(func() {
				defer p.Close()
				io.WriteString(p, set) // the read reports an error
				reply, err := p.replies.ReadString('\n')
				if took := time.Since(began); !strings.HasPrefix(reply, "SERVER_ERROR") || took > 2100*time.Millisecond {
					w.t.Errorf("%q after %v: %v", reply, took, err)
				}
			})
		}
		clients.Wait()
		w.heal()
		w.awaitHealthy()
		p := w.pipeline(w.n(1))
		defer p.Close()
		w.must(p.ask(set, "STORED\r\n"))
	})
}

// writeBurst has 60 clients, spread over some controllers, write 77 MB as fast as they can.
func (w *world) writeBurst(at ...*machine) {
	var clients sync.WaitGroup
	for i := range 60 {
		all := keys(fmt.Sprint("client", i, ":"), 32)
		p, sets := w.pipeline(at[i%len(at)]), setsOf(all, 2000)
		clients.Go(func() {
			defer p.Close()
			for range 20 {
				if err := p.ask(sets, strings.Repeat("STORED\r\n", len(all))); err != nil {
					w.t.Error(err)
					return
				}
			}
		})
	}
	clients.Wait()
}

// Clients write several times as much as the rings hold, faster than it is sent. They wait, and no replica has to reconcile.
func TestSimWritesWaitForReplication(t *testing.T) {
	small := func(c *controller.Config) { c.MemoryLimit = 16 << 20 }
	for name, c := range map[string]struct {
		shards int
		delay  time.Duration
	}{"slow links": {1, 20 * time.Millisecond}, "shards": {4, simnet.LocalDelay}} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, []consistency.Level{causal}, shape{controllers: 3, shards: c.shards, tune: small}, func(w *world) {
				time.Sleep(2 * time.Second)
				w.net.SetQuality(c.delay, 0)
				reconciled := w.journal.count("reconciled with a peer")
				w.writeBurst(w.machines...)
				time.Sleep(5 * time.Second)
				if n := w.journal.count("reconciled with a peer") - reconciled; n > 0 {
					w.t.Errorf("%d reconciliations", n)
				}
			})
		})
	}
}

// They wait once, for half a second, for a peer that has stopped. A light client does not wait.
func TestSimWritesPassOverAFrozenPeer(t *testing.T) {
	small := func(c *controller.Config) { c.MemoryLimit = 16 << 20 }
	everyLevel(t, []consistency.Level{eventual}, shape{controllers: 2, shards: 1, tune: small}, func(w *world) {
		time.Sleep(2 * time.Second)
		w.freeze(w.n(2))
		light, began := w.startWriter(w.n(1), history.Set, 0), time.Now()
		w.writeBurst(w.n(1))
		if took := time.Since(began); took > 700*time.Millisecond {
			w.t.Errorf("the writes took %v", took)
		}
		light.finish()
		if light.longest > 20*time.Millisecond {
			w.t.Errorf("the light client has waited for %v", light.longest)
		}
	})
}

// Each value is larger than a shard's part of the rings and of the window. No update is dropped before it is sent.
func TestSimLargeValuesInManyShards(t *testing.T) {
	small := func(c *controller.Config) { c.MemoryLimit = 64 << 20 }
	everyLevel(t, []consistency.Level{causal}, shape{controllers: 3, shards: 16, tune: small}, func(w *world) {
		time.Sleep(2 * time.Second)
		w.net.SetQuality(5*time.Millisecond, 0)
		reconciled := w.journal.count("reconciled with a peer")
		var clients sync.WaitGroup
		for i := range 60 {
			p := w.pipeline(w.machines[i%3])
			clients.Go(func() {
				defer p.Close()
				for _, key := range keys(fmt.Sprint("client", i, ":"), 2) {
					if err := p.ask(setsOf([]string{key}, 1_000_000), "STORED\r\n"); err != nil {
						w.t.Error(err)
						return
					}
				}
			})
		}
		clients.Wait()
		time.Sleep(5 * time.Second)
		if n := w.journal.count("reconciled with a peer") - reconciled; n > 0 {
			w.t.Errorf("%d reconciliations", n)
		}
	})
}

// A value goes to a backend on disk once the journal has it. So the journal must not wait for the backend's queue,
// which such values fill.
func TestSimValuesThatFillTheQueueReachTheDisk(t *testing.T) {
	overPebble := func(c *controller.Config) {
		c.MemoryLimit, c.MaxItemSize, c.Backend = 32<<20, 8<<20, "pebble://"+c.DataDir+"/pebble"
	}
	everyLevel(t, []consistency.Level{eventual}, shape{controllers: 2, durable: true, tune: overPebble}, func(w *world) {
		for _, m := range w.machines {
			p := w.pipeline(m)
			defer p.Close()
			w.must(p.ask(setsOf(keys(m.name, 3), 6<<20), strings.Repeat("STORED\r\n", 3)))
		}
		w.awaitValues(w.fill(w.n(1), "later", 10, "value"), "value")
	})
}

// The request of a gat is small, but its value comes from the leader or from the owner of the key.
func TestSimOverloadByReturnedValues(t *testing.T) {
	const clients, size = 120, 500_000
	for _, shards := range []int{1, 3} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			everyLevel(t, outerLevels, shape{controllers: 3, shards: shards, tune: withSmallLimit}, func(w *world) {
				value := strings.Repeat("v", size)
				all := w.fill(w.n(1), "key", 4, value)
				w.awaitValues(all, value)
				w.net.SetQuality(30*time.Millisecond, 0)
				var reply string
				for _, key := range all {
					reply += fmt.Sprintf("VALUE %s 0 %d\r\n%s\r\n", key, size, value)
				}
				reply += "END\r\n"
				var running sync.WaitGroup
				var report sync.Once
				for i := range clients {
					running.Go(func() {
						if err := w.pipelineOnce(w.machines[i%3], "gat 1000 "+strings.Join(all, " ")+"\r\n", reply); err != nil {
							report.Do(func() { w.t.Errorf("%.300s", err) })
						}
					})
				}
				running.Wait()
			})
		})
	}
}
