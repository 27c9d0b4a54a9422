package sim

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/policy"
)

// replicaCensus tells how many replicas of a cluster the garbage collector cannot free.
type replicaCensus struct {
	mu  sync.Mutex
	all []weak.Pointer[replica.Replica]
}

// note is a config.Hooks.Wrap.
func (c *replicaCensus) note(e consistency.Engine) consistency.Engine {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = append(c.all, weak.Make((*replica.Replica)(reflect.Indirect(reflect.ValueOf(e)).FieldByName("replica").UnsafePointer())))
	return e
}

// count leaves out the replicas with as few items as a metadata group has.
func (c *replicaCensus) count() (n int) {
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its content for one collection
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.all {
		if r := p.Value(); r != nil && r.Len() > 10 {
			n++
		}
	}
	return n
}

// idleClients returns connections that have written and read, one key or many, or have stopped halfway.
func (w *world) idleClients() (all []*pipeline) {
	for _, m := range w.machines {
		for _, n := range []int{1, 100} {
			writer, reader := w.pipeline(m), w.pipeline(m)
			var sets strings.Builder
			for _, key := range keys("idle", n) {
				fmt.Fprintf(&sets, "set %s 0 0 1\r\nv\r\n", key)
			}
			w.must(writer.ask(sets.String(), strings.Repeat("STORED\r\n", n)))
			w.must(reader.ask("get "+strings.Join(keys("absent", n), " ")+"\r\n", "END\r\n"))
			all = append(all, writer, reader)
		}
		large := w.fill(m, "large", 4, strings.Repeat("v", 100_000))
		one, several := strings.Repeat(" "+large[0], 100)+"\r\n", strings.Repeat(" "+strings.Join(large, " "), 25)+"\r\n"
		for _, unfinished := range []string{"get absent\r\nset k 0 0 5\r\nv", "get" + one, "gat 0" + one, "get" + several, "watch\r\n"} {
			all = append(all, w.pipeline(m))
			w.must(all[len(all)-1].ask(unfinished, ""))
		}
	}
	return all
}

// Without eviction, a change is given up if clients fill the memory that the copies need. Shards that are discarded,
// replaced or moved free their memory, also while their former clients stay connected.
func TestSimCopiesStayWithinTheMemoryLimit(t *testing.T) {
	for _, level := range []consistency.Level{linearizable, causal} {
		t.Run(level.String(), func(t *testing.T) {
			var census replicaCensus
			tune := func(c *controller.Config) {
				c.MemoryLimit, c.Eviction, c.Hooks.Wrap = 32<<20, policy.None, census.note
			}
			simulate(t, shape{level: level, controllers: 3, tune: tune}, func(w *world) {
				kept := w.fill(w.n(1), "kept", 400, "v")
				var idle []*pipeline
				after := func(what string, replicas int) {
					time.Sleep(3 * time.Second)
					if n := census.count(); n != replicas {
						w.t.Errorf("after %s, %d replicas take memory, want %d", what, n, replicas)
					}
					w.must(w.have(kept, "v"))
					idle = slices.Concat(idle, w.idleClients())
				}
				after("the start", 3)
				reshard := func() error { return cmp.Or(w.reshard(w.n(1), 2, 3), w.awaitResharding(w.n(1))) }
				w.outgrow(reshard)
				after("a resharding that failed", 3)
				w.must(w.setKeyspace(w.n(1), "", "shards=2"))
				w.awaitHealthy()
				after("a resharding", 2*3)
				migrate := func() error { return w.setKeyspace(w.n(1), "", "shards=3") }
				w.outgrow(migrate)
				after("a migration that failed", 2*3)
				w.must(migrate())
				after("a migration", 3*3)
				w.must(w.setReplicas(w.n(1), 2))
				w.awaitHealthy()
				after("replicas were removed", 3*2)
				runtime.KeepAlive(idle)
			})
		})
	}
}

// outgrow adds 25 MB of items once a change has checked its memory, and requires that it fails for that reason.
func (w *world) outgrow(change func() error) {
	w.t.Helper()
	added := keys("added", 250)
	w.onStep.Store(new(func(m *machine, c config.Change, step int) {
		if m == w.n(1) && c == config.Migration && step == migrationHasRoom {
			time.Sleep(time.Second) // the peers have checked, too
			w.pour(m, added, strings.Repeat("v", 100_000), 1, 0)
		}
	}))
	if err := change(); err == nil || !strings.Contains(err.Error(), "outgrown 32 MiB") {
		w.t.Fatalf("got %v", err)
	}
	w.onStep.Store(nil)
	for _, key := range added {
		w.say(w.n(1), "delete "+key+"\r\n", "DELETED\r\n")
	}
}

// awaitResharding returns the outcome of the resharding that m coordinates.
func (w *world) awaitResharding(m *machine) error {
	var progress status.Resharding
	w.await("the resharding has ended", func() error {
		if err := w.get(m, "/shards/progress", &progress); err != nil || progress.Ended {
			return err
		}
		return errors.New("it is in progress")
	})
	if progress.Error != "" {
		return errors.New(progress.Error)
	}
	return nil
}
