package sim

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/replica/policy"
)

// A keyspace whose items do not fit twice moves in pieces.

const (
	piecesMessage      = "the items of a keyspace do not fit twice, and move in pieces"
	failedPieceMessage = "a piece of a keyspace could not be moved"
	migratedMessage    = "the keys of a keyspace have migrated"
	smallPieces        = 12 // the later ones have a 32nd of the keys
)

// inPieces returns a cluster that makes its changes in pieces, although it is nearly empty.
func inPieces(s shape) shape {
	tune := s.tune
	s.tune = func(c *controller.Config) {
		if tune != nil {
			tune(c)
		}
		c.Hooks.AlwaysInPieces = true
	}
	return s
}

// atPiece is atStep for a migration, after some further pieces have reached that step.
func (w *world) atPiece(skipped, step int) <-chan *machine {
	reached, passes := make(chan *machine, 1), make(map[*machine]*atomic.Int64)
	for _, m := range w.machines {
		passes[m] = new(atomic.Int64)
	}
	var isReached atomic.Bool
	w.onStep.Store(new(func(m *machine, c config.Change, s int) {
		if c != config.Migration || s != step || passes[m] == nil || passes[m].Add(1) != int64(skipped+1) {
			return
		}
		if !isReached.Swap(true) {
			reached <- m
		}
		time.Sleep(time.Millisecond)
	}))
	return reached
}

func (w *world) awaitStep(reached <-chan *machine) *machine {
	w.t.Helper()
	select {
	case m := <-reached:
		return m
	case <-time.After(patience):
		w.t.Fatal("the step is not reached")
		return nil
	}
}

// beginDividing is attune shards without --evict, and does not wait for the outcome.
func (w *world) beginDividing(shards int) {
	w.t.Helper()
	_, err := w.command(w.n(1), "/shards", "shards", fmt.Sprint(shards))
	w.must(err)
}

// awaitDivided waits until a change has ended with some number of shards.
func (w *world) awaitDivided(shards int) {
	w.t.Helper()
	w.await(fmt.Sprint("the cluster has ", shards, " shards"), func() error {
		p, err := w.placement(w.running()[0])
		if last := p.Keyspaces.Last; err == nil && (len(p.Shards) != shards || !last.Ended || last.Error != "") {
			return fmt.Errorf("it has %d: %+v", len(p.Shards), last)
		}
		return err
	})
	w.awaitHealthy()
}

func (w *world) estimateOf(form ...string) (e status.Estimate) {
	w.t.Helper()
	response, err := w.command(w.n(1), "/estimate", form...)
	w.must(err)
	w.must(json.Unmarshal([]byte(response), &e))
	return e
}

// A full cache of three machines gets four shards. The estimate is right, and no server has to evict.
func TestSimFullCacheMovesInPieces(t *testing.T) {
	const size = 32 << 20
	memory, servers := shape{controllers: 3, tune: func(c *controller.Config) { c.MemoryLimit, c.MaxItemSize = size, 64<<10 }}, trio()
	servers.server.Memory = size
	for _, c := range []struct{ added, percent int }{{3, 99}, {1, 99}, {0, 90}} {
		for name, s := range map[string]shape{"memory": memory, "servers": servers} {
			t.Run(fmt.Sprint(name, ",", c.added), func(t *testing.T) {
				twoLevels := []consistency.Level{orderedLevels[c.added%2], gossipLevels[c.added%2]}
				everyLevel(t, twoLevels, s, func(w *world) {
					w.pour(w.n(1), keys("item", 4500), strings.Repeat("v", 8000), 20, 20*time.Millisecond)
					for range c.added {
						w.start(w.addMachine())
					}
					w.awaitHealthy()
					time.Sleep(10 * time.Second)
					e := w.estimateOf("shards", "4")
					w.divide(4, 3)
					time.Sleep(5 * time.Second)
					gone := e.Items - w.items()
					w.t.Logf("%+v, and %d items are gone", e, gone)
					if !e.InPieces || 100*gone > e.Items*int64(100-c.percent) || w.serverTotals().Evictions > 0 {
						w.t.Errorf("too many items are gone, and the servers have evicted %d", w.serverTotals().Evictions)
					}
					if off := gone - e.Evicted; 100*max(off, -off) > 4*e.Items || e.MayEvict() != (c.added == 0) {
						w.t.Error("the estimate is wrong")
					}
				})
			})
		}
	}
}

// Small shards take much of a small limit, even while they are empty. The estimate knows that, and the change evicts little besides.
func TestSimPiecesEvictLittleForSmallShards(t *testing.T) {
	inParallel(t)
	for name, c := range map[string]struct {
		mib, valueSize, added, from, to int
		percent                         int64 // that stays, of the items for which the new shards have room
	}{
		"more machines": {mib: 32, valueSize: 4000, added: 3, from: 1, to: 16, percent: 99},
		"more shards":   {mib: 64, valueSize: 8000, from: 1, to: 16, percent: 96},
		"small items":   {mib: 16, valueSize: 500, from: 3, to: 2, percent: 93},
	} {
		t.Run(name, func(t *testing.T) {
			limit := func(conf *controller.Config) { conf.MemoryLimit = int64(c.mib) << 20 }
			simulate(t, shape{level: linearizable, controllers: 3, shards: c.from, tune: limit}, func(w *world) {
				pour := func(prefix string, mib int) {
					w.pour(w.n(1), keys(prefix, mib<<20/c.valueSize), strings.Repeat("v", c.valueSize), 160_000/c.valueSize, 20*time.Millisecond)
					time.Sleep(time.Second)
				}
				pour("old", c.mib+1)
				for range c.added {
					w.start(w.addMachine())
				}
				w.awaitHealthy()
				time.Sleep(10 * time.Second)
				e := w.estimateOf("shards", fmt.Sprint(c.to))
				w.must(w.reshard(w.n(1), c.to, 3))
				w.awaitDivided(c.to)
				kept := w.items()
				pour("new", c.mib/4)
				fit := min(w.items(), e.Items)
				w.t.Logf("%+v; %d items are kept, and %d fit", e, kept, fit)
				if off := e.Items - e.Evicted - kept; 100*kept <= c.percent*fit || 100*max(off, -off) > 3*e.Items {
					w.t.Error("too many items are gone, or the estimate is wrong")
				}
			})
		})
	}
}

// A change can be cancelled if its items fit twice, and otherwise until its first piece has moved.
func TestSimCancellingEndsWithTheFirstPiece(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, shards: 2, tune: sharedCache(policy.LRU)}, func(w *world) {
		cancelAt := func(piece int) error {
			reached := w.atPiece(piece, migrationCopied)
			w.must(w.reshard(w.n(1), 3, 3))
			_, err := w.command(w.awaitStep(reached), "/keyspaces", "action", "cancel")
			return err
		}
		for _, items := range []int{300, 700} {
			w.pourAll(w.n(1), keys("k", items))
			if e := w.estimateOf("shards", "3"); e.InPieces != (items == 700) || e.Irreversible != e.InPieces || e.Evicted > 0 {
				w.t.Errorf("with %d items: %+v", items, e)
			}
			w.must(cancelAt(0))
			w.awaitHealthy()
			if all := w.keyspaceTable(); all.All[0].Shards != 2 || !strings.Contains(all.Last.Error, "cancelled") {
				w.t.Errorf("with %d items: %+v", items, all)
			}
		}
		if err := cancelAt(1); !strings.Contains(fmt.Sprint(err), "have moved already") {
			w.t.Errorf("cancelling the second piece: %v", err)
		}
		if err := w.setKeyspace(w.n(2), "other:"); !strings.Contains(fmt.Sprint(err), "is being changed in pieces") {
			w.t.Errorf("another change: %v", err)
		}
		w.awaitDivided(3)
		w.must(w.have(keys("k", 700), largeFiller))
	})
}

// Without a fault, no command fails, and counters are exact, also if the level changes. Other keyspaces are not touched.
func TestSimPiecesUnderLoad(t *testing.T) {
	everyLevel(t, allLevels, inPieces(shape{controllers: 4, shards: 2, replicas: 2, keyspaces: "k:other shards=1"}), func(w *world) {
		check, checkOther := w.storeAndDelete("{tag}"), w.storeAndDelete("k:other")
		l := w.startLoad(w.machines, 100*time.Millisecond, history.UniqueSets, history.CASRegisters)
		w.migrate("", "shards=3")
		w.noFailures(l.finish())
		stop := w.startCounting(w.n(1))
		w.migrate("", "level="+allLevels[(slices.Index(allLevels, w.level)+2)%len(allLevels)].String())
		stop()
		check()
		checkOther()
		if begun, failed := w.journal.count(piecesMessage), w.journal.count(failedPieceMessage); begun != 2 || failed > 0 {
			w.t.Errorf("%d changes were made in pieces, and %d pieces have failed", begun, failed)
		}
	})
}

// No client has made the copies of a piece, or has deleted their originals.
func TestSimWatchLeavesOutThePieces(t *testing.T) {
	everyLevel(t, outerLevels, inPieces(shape{controllers: 3, shards: 2, replicas: 2}), func(w *world) {
		w.fill(w.n(1), "k", 200, "v")
		next := w.watch(w.n(1), "k")
		w.migrate("", "shards=3")
		last := w.fill(w.n(2), "klast", 1, "v")[0]
		for event := next(); event.Key != last; event = next() {
			if event.Key != "" {
				w.t.Fatalf("the watch shows %+v", event)
			}
		}
	})
}

// The new shards learn that an overwritten item is in use. That must not look like a read to clients.
func TestSimPiecesMarkNoItemAsFetched(t *testing.T) {
	everyLevel(t, outerLevels, inPieces(shape{controllers: 3, shards: 2}), func(w *world) {
		w.fill(w.n(1), "k", 100, "old")
		overwritten := w.fill(w.n(1), "k", 100, "new")
		w.migrate("", "shards=3")
		for _, m := range w.machines {
			for _, key := range overwritten {
				w.say(m, "mg "+key+" u h\r\n", "HD h0\r\n")
			}
		}
	})
}

// Between pieces the keys are in two shards, and writes to different keys could overtake each other.
func TestSimKeyspaceWithOneShardChangesInOneStep(t *testing.T) {
	everyLevel(t, linearizableOnly, inPieces(shape{controllers: 3, shards: 2, keyspaces: "one: shards=1"}), func(w *world) {
		w.migrate("one:", "level=sequential")
		if w.journal.count(piecesMessage) > 0 {
			w.t.Error("the change was made in pieces")
		}
	})
}

// The change must end, as it cannot be cancelled.
func TestSimPiecesEvictWhatTheTargetRefuses(t *testing.T) {
	everyLevel(t, outerLevels, inPieces(shape{controllers: 2, shards: 2}), func(w *world) {
		kept, reached := w.fill(w.n(1), "kept", 50, "v"), w.atPiece(1, 0)
		_, err := w.command(w.n(1), "/keyspaces", "action", "set", "prefix", "", "option", "shards=3", "option", "max-item-size=1KiB")
		w.must(err)
		w.awaitStep(reached)
		large := []string{"a", "{a}1"} // of a late piece
		w.pour(w.n(1), large, fillerValue, 1, 0)
		w.must(w.have(large, fillerValue))
		w.awaitDivided(3)
		w.must(w.have(kept, "v"))
		w.must(w.have(large, ""))
	})
}

// A flush reaches the former and the new shards, and the copies between them. It fails no piece.
func TestSimFlushesDuringPieces(t *testing.T) {
	everyLevel(t, outerLevels, inPieces(shape{controllers: 3, shards: 2, replicas: 2}), func(w *world) {
		flushed := w.fill(w.n(1), "flushed", 300, "v")
		reached := w.atPiece(smallPieces+5, migrationCopied)
		w.beginDividing(3)
		w.say(w.awaitStep(reached), "flush_all\r\n", "OK\r\n")
		time.Sleep(history.ReplicationDelay)
		kept := w.fill(w.n(2), "kept", 200, "v")
		for round := 0; !w.keyspaceTable().Last.Ended; round++ {
			w.say(w.n(3), "flush_prefix cart\r\n", "OK\r\n")
			value := fmt.Sprint(round)
			carts := w.fill(w.n(3), "cart", 40, value)
			time.Sleep(time.Second) // more than a piece takes
			w.must(w.have(carts, value))
		}
		w.must(w.have(flushed, ""))
		w.must(w.have(kept, "v"))
		if failed := w.journal.count(failedPieceMessage); failed > 0 {
			w.t.Errorf("%d pieces have failed", failed)
		}
	})
}

// lateFlushes is an engine that flushes reach after a delay.
type lateFlushes struct{ consistency.Engine }

func (e lateFlushes) Write(c *attune.Call) bool {
	if c.Ops[0].Verb != attune.Flush {
		return e.Engine.Write(c)
	}
	time.AfterFunc(500*time.Millisecond, func() {
		if e.Engine.Write(c) {
			c.Done()
		}
	})
	return false
}

// A flush is on its way to the new shards while a piece begins to copy. An add succeeds only after the flush of its key, so its item must stay.
func TestSimFlushInTransitSparesLaterItems(t *testing.T) {
	var opensTarget atomic.Bool
	delayTarget := func(c *controller.Config) {
		c.Hooks.Wrap = func(e consistency.Engine) consistency.Engine {
			if opensTarget.Load() {
				return lateFlushes{e}
			}
			return e
		}
	}
	everyLevel(t, outerLevels, inPieces(shape{controllers: 3, shards: 2, replicas: 2, tune: delayTarget}), func(w *world) {
		all, reached := w.fill(w.n(1), "k", 300, "old"), w.atPiece(smallPieces, 0)
		opensTarget.Store(true)
		w.beginDividing(3)
		w.awaitStep(reached)
		var flushing sync.WaitGroup
		flushing.Go(func() {
			if err := w.pipelineOnce(w.n(1), "flush_all\r\n", "OK\r\n"); err != nil {
				w.t.Error(err)
			}
		})
		time.Sleep(10 * time.Millisecond)
		early := having(history.Stored, w.doAll(w.n(1), history.Add, all, "new"))
		flushing.Wait()
		time.Sleep(history.ReplicationDelay)
		late := having(history.Stored, w.doAll(w.n(1), history.Add, all, "new"))
		if len(early)+len(late) != len(all) {
			w.t.Errorf("%d keys were added during the flush, and %d after it, of %d", len(early), len(late), len(all))
		}
		w.awaitDivided(3)
		w.must(w.have(all, "new"))
	})
}

// The values of a full cache move from the memory to cache servers, and on to others.
func TestSimPiecesChangeTheBackend(t *testing.T) {
	twoBackends := func(c *controller.Config) {
		first, second, _ := strings.Cut(c.Backend, ",")
		c.Backend, c.KeyspaceBackends = "embedded", map[string]string{"first": first, "second": "memcached://" + second}
		sharedCache(policy.LRU)(c)
	}
	s := shape{controllers: 3, shards: 2, serversEach: 2, tune: twoBackends}
	s.server.Memory = 2 * sharedLimit
	everyLevel(t, outerLevels, inPieces(s), func(w *world) {
		w.pourAll(w.n(1), keys("cold", 1000))
		kept, check := w.pourAll(w.n(1), keys("k", 300)), w.storeAndDelete("")
		before := w.items()
		for _, backend := range []string{"first", "second"} {
			w.migrate("", "backend="+backend)
			time.Sleep(10 * time.Second)
			w.must(w.have(kept, largeFiller))
			check()
			if now := w.items(); now < before*99/100 {
				w.t.Errorf("%s has %d of %d items", backend, now, before)
			}
		}
		if begun, left := w.journal.count(piecesMessage), len(w.n(1).servers[0].Keys()); begun != 2 || left > 0 {
			w.t.Errorf("%d changes were made in pieces, and the former server has %d records", begun, left)
		}
	})
}

// A keyspace without eviction keeps its items, and takes new ones, while a full keyspace beside it moves in pieces. It moves in one step itself.
func TestSimPiecesSpareAKeyspaceWithoutEviction(t *testing.T) {
	memory, servers := shape{controllers: 3, tune: sharedCache(policy.Adaptive)}, trio()
	servers.server.Memory = sharedLimit
	for name, s := range map[string]shape{"memory": memory, "servers": servers} {
		s.shards, s.keyspaces = 2, "s: eviction=none memory=25%"
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, inPieces(s), func(w *world) {
				sessions := w.pourAll(w.n(1), keys("s:old", 40))
				w.pourAll(w.n(1), keys("k", 1200))
				reached := w.atPiece(smallPieces, migrationCopied)
				w.must(w.reshard(w.n(1), 3, 3))
				w.awaitStep(reached)
				sessions = append(sessions, w.pourAll(w.n(1), keys("s:new", 20))...)
				w.pourAll(w.n(1), keys("more", 1200))
				w.awaitDivided(4)
				w.migrate("s:", "shards=2")
				w.must(w.have(sessions, largeFiller))
				if begun := w.journal.count(piecesMessage); begun != 1 || w.serverTotals().Evictions > 0 {
					w.t.Errorf("%d changes were made in pieces, and the servers have evicted %d items", begun, w.serverTotals().Evictions)
				}
			})
		})
	}
}

// readiness returns the next line that a controller announces to its proxies.
func (w *world) readiness(m *machine) string {
	w.t.Helper()
	c := w.pipeline(m)
	defer c.Close()
	w.must(c.ask(protocol.ReadinessCommand, ""))
	line, err := c.replies.ReadString('\n')
	w.must(err)
	return line
}

// Proxies learn that receipts may get lost for as long as one piece follows another, but not while the change waits.
func TestSimWaitingPiecesKeepAllReceipts(t *testing.T) {
	simulate(t, inPieces(shape{level: linearizable, controllers: 4, shards: 2, durable: true}), func(w *world) {
		announces := func(field string, lasting time.Duration) {
			w.t.Helper()
			for end := time.Now().Add(lasting); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
				if line := w.readiness(w.n(1)); !strings.Contains(line, field) {
					w.t.Fatalf("got %q, want %s", line, field)
				}
			}
		}
		reached := w.atPiece(1, 0)
		w.beginDividing(3)
		w.awaitStep(reached)
		announces("once=some", 2*time.Second)
		w.kill(w.n(4))
		time.Sleep(10 * time.Second)
		announces("once=all", time.Second)
		reached = w.atPiece(0, migrationCopied)
		w.start(w.n(4))
		w.awaitStep(reached)
		announces("once=some", time.Second)
		w.awaitDivided(3)
		announces("once=all", time.Second)
	})
}

// A controller dies when a piece is copied, and clients then delete the items. The change waits, and goes on without that controller.
func TestSimPiecesWaitForADeadController(t *testing.T) {
	everyLevel(t, outerLevels, inPieces(shape{controllers: 4, shards: 2, durable: true}), func(w *world) {
		kept, deleted := w.fill(w.n(1), "kept", 100, "v"), w.fill(w.n(1), "deleted", 300, "v")
		reached := w.atPiece(smallPieces, migrationHolds)
		w.beginDividing(3)
		w.awaitStep(reached)
		w.kill(w.n(4))
		time.Sleep(10 * time.Second)
		w.must(history.DeleteAll(w.target(w.n(1)), deleted))
		says := func(text string) error {
			if warnings := fmt.Sprint(w.verdictOf(w.n(2)).Warnings); !strings.Contains(warnings, text) {
				return fmt.Errorf("show warns of %s", warnings)
			}
			return nil
		}
		w.must(says("a migration waits, as n4 does not respond: start it or, if it is lost for good, run attune leave n4"))
		if layout, err := os.ReadFile(filepath.Join(w.n(4).dir, "shards.json")); !strings.HasPrefix(string(layout), "[2,{") {
			w.t.Errorf("release 0.10.0 could read the layout %s: %v", layout, err)
		}
		next, removed := w.atPiece(0, 0), time.Now()
		w.must(w.remove(w.n(1), w.n(4), "yes"))
		w.await("show tells of the failure", func() error { return says("a piece has failed") })
		w.awaitStep(next)
		if waited := time.Since(removed); waited < 30*time.Second {
			w.t.Errorf("the piece is repeated after %v, when copies may still be in transit", waited)
		}
		w.awaitDivided(3)
		w.must(w.have(kept, "v"))
		w.must(w.have(deleted, ""))
		if says("a migration waits") == nil {
			w.t.Error("the warning stays")
		}
	})
}

// Each run begins attune shards under load, and meets one kind of fault after each step of a piece in turn. Clients delete items after each
// fault. The runs take turns in levels and storages, and ATTUNE_SIM_FIRST shifts these.
func TestSimPiecesAreInterruptedAtEachStep(t *testing.T) {
	inParallel(t)
	faults := []struct {
		name   string
		strike func(w *world, m *machine)
	}{
		{"killed", interruptions["killed"]}, {"cut off", interruptions["cut off"]},
		{"stopped", func(w *world, m *machine) { w.must(w.stop(m)) }},
		{"all killed", func(w *world, _ *machine) { w.kill(w.machines...) }},
		{"all cut off", func(w *world, _ *machine) {
			for _, m := range w.machines {
				w.partition(m)
			}
		}},
	}
	seed := setting(t, "ATTUNE_SIM_FIRST", 0)
	for i, fault := range faults {
		turn := int(seed) + i
		for j, level := range append(slices.Clone(orderedLevels[turn%2:][:1]), gossipLevels[turn%2]) {
			storage := storages[(turn+2*j)%len(storages)]
			s := inPieces(storage.shape)
			s.controllers, s.shards, s.level, s.seed = 4, 1, level, seed
			s.durable = s.durable || fault.name == "all killed"
			t.Run(fmt.Sprint(fault.name, " ", level, " ", storage.name), func(t *testing.T) {
				inParallel(t)
				simulate(t, s, func(w *world) { w.interruptPieces(fault.strike) })
			})
		}
	}
}

func (w *world) interruptPieces(strike func(*world, *machine)) {
	const deletedEach = 80
	check, deleted := w.storeAndDelete(""), w.fill(w.n(1), "later", migrationSteps*deletedEach, "v")
	l := w.startLoad(w.machines, time.Second, history.Counters, history.UniqueSets, history.Removals)
	var losses []func(history.Event) bool
	l.rules.MayLose = func(e history.Event) bool {
		return slices.ContainsFunc(losses, func(mayLose func(history.Event) bool) bool { return mayLose(e) })
	}
	reached := w.atPiece(smallPieces, 0)
	w.beginDividing(3)
	for step := range migrationSteps {
		strike(w, w.awaitStep(reached))
		losses = append(losses, w.mayLoseAt(l.now()))
		time.Sleep(4 * time.Second) // longer than commands are held
		w.heal()
		w.start(w.except(w.running()...)...)
		w.await("all controllers are ready", w.allReady)
		w.await("items are deleted", func() error { return history.DeleteAll(w.target(w.n(1)), deleted[step*deletedEach:][:deletedEach]) })
		reached = w.atPiece(1, step+1)
	}
	w.awaitDivided(3)
	if w.journal.count(failedPieceMessage) == 0 {
		w.t.Error("no piece has failed")
	}
	check()
	w.must(w.have(deleted, ""))
	l.finish()
}

// A flush that a dead controller keeps from some of the new shards must still reach the former shards that serve.
func TestSimFlushDuringPiecesOutlastsADeadTarget(t *testing.T) {
	everyLevel(t, outerLevels, inPieces(shape{controllers: 3, shards: 3, replicas: 1, durable: true}), func(w *world) {
		all, reached := w.fill(w.n(1), "k", 300, "v"), w.atPiece(smallPieces, 0)
		w.beginDividing(6)
		w.awaitStep(reached)
		w.kill(w.n(3))
		time.Sleep(settling)
		if hits := having(history.Hit, w.doAll(w.n(1), history.Get, all, "")); len(hits) < len(all)/2 {
			w.t.Fatalf("only %d of %d items can be read", len(hits), len(all))
		}
		if err := w.pipelineOnce(w.n(1), "flush_all\r\n", "OK\r\n"); err == nil {
			w.t.Error("the flush has succeeded without n3")
		}
		time.Sleep(settling)
		if hits := having(history.Hit, w.doAll(w.n(1), history.Get, all, "")); len(hits) > 0 {
			w.t.Errorf("%d of %d items have outlived the flush", len(hits), len(all))
		}
		w.start(w.n(3))
		w.awaitDivided(6)
	})
}
