package sim

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
)

// A member catches up with entries whose clients still wait, and gets many of them without their values.
func TestSimWriteAcksCountOnlyCopiesWithValues(t *testing.T) {
	tune := func(c *controller.Config) { c.WriteAcks, c.MemoryLimit = 2, 64<<20 }
	simulate(t, shape{level: causal, controllers: 2, tune: tune}, func(w *world) {
		const clients = 200
		value := strings.Repeat("v", 50_000)
		acknowledged := make(chan string, clients)
		var ended atomic.Bool
		defer ended.Store(true)
		w.freeze(w.n(2))
		for client := range clients {
			w.tasks.Go(func() {
				time.Sleep(time.Duration(client) * 5 * time.Millisecond)
				for try := 0; !ended.Load(); try++ {
					key, pause := fmt.Sprint(client, "-", try%3), time.After(500*time.Millisecond)
					if w.put(w.n(1), key, value) == nil {
						acknowledged <- key
						return
					}
					<-pause
				}
			})
		}
		time.Sleep(6 * time.Second)
		w.heal()
		var stored []string
		for range clients / 2 {
			select {
			case key := <-acknowledged:
				stored = append(stored, key)
			case <-time.After(patience):
				w.t.Fatal("writes are not acknowledged")
			}
		}
		w.kill(w.n(1))
		ended.Store(true)
		w.awaitValues(stored, value)
	})
}

// The updates during the initial sync overflow, and so lose their values.
func TestSimNewMemberIsReadyWithTheValuesOfItsOverflow(t *testing.T) {
	tune := func(c *controller.Config) { c.MemoryLimit = 16 << 20 }
	simulate(t, shape{level: causal, controllers: 2, tune: tune}, func(w *world) {
		source, late := w.n(1), w.n(2)
		w.kill(late)
		load := w.startSteadyLoad([]*machine{source})
		defer load.stop()
		time.Sleep(5 * time.Second)
		before := w.journal.count("reconciled with a peer")
		w.slowTransfers(late)
		w.start(late)
		w.await("the transfer has ended", func() error {
			if w.journal.count("reconciled with a peer") == before {
				return fmt.Errorf("%v has not reconciled", late)
			}
			return nil
		})
		load.stop()
		w.await("the member is ready", func() error { return w.ready(late) })
		w.kill(source)
		w.net.SetDistance(nil)
		for step := load.steps.Load() - steadyGroups; step < load.steps.Load(); step++ {
			w.awaitValues(steadyKeys(step)[:1], steadyValue(step))
		}
	})
}

func TestSimValuesOfACatchUpReachTheDisk(t *testing.T) {
	tune := func(c *controller.Config) { c.MemoryLimit = 16 << 20 }
	simulate(t, shape{level: causal, controllers: 2, durable: true, tune: tune}, func(w *world) {
		source, late := w.n(1), w.n(2)
		value := strings.Repeat("v", 40_000)
		w.partition(late)
		time.Sleep(settling)
		items := w.fill(source, "k", 250, value)
		w.heal()
		w.fillDisk(late, belowReserve)
		time.Sleep(2 * settling)
		w.awaitValues(items, value)
		if states, err := filepath.Glob(filepath.Join(late.dir, "state-*")); len(states) > 0 || err != nil {
			w.t.Errorf("a full disk has got the states %v, %v", states, err)
		}
		w.mendDisk(late)
		time.Sleep(settling)
		w.kill(source)
		w.kill(late)
		w.start(late)
		w.awaitValues(items, value)
	})
}
