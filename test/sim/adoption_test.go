package sim

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	logfiles "github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

// The only shard of a running cluster becomes shard 1 of its first map.

const adoptedMessage = "the cluster has a map of shards now"

// storages are the places where a cluster may keep its items.
var storages = []struct {
	name string
	shape
}{
	{"memory", shape{}},
	{"data-dir", shape{durable: true}},
	{"servers", shape{serversEach: 1}},
	{"pebble", shape{durable: true, tune: usePebble}},
	{"shared servers and data-dir", shape{durable: true, serversEach: 1, sharers: 3}},
}

// everyStorage runs a test over each storage, at an ordered level and at one that gossips. ATTUNE_SIM_FIRST chooses these.
func everyStorage(t *testing.T, controllers int, test func(w *world)) {
	inParallel(t)
	for i, storage := range storages {
		s, turn := storage.shape, uint64(i)+setting(t, "ATTUNE_SIM_FIRST", 0)
		s.controllers, s.shards, s.replaceAfter = controllers, 1, time.Minute
		t.Run(storage.name, func(t *testing.T) {
			everyLevel(t, append(slices.Clone(orderedLevels[turn%2:][:1]), gossipLevels[turn%2]), s, test)
		})
	}
}

// adopt is attune shards 1.
func (w *world) adopt(replicas int) {
	w.t.Helper()
	w.must(cmp.Or(w.reshard(w.n(1), 1, replicas), w.awaitResharding(w.n(1))))
}

// storeAndDelete stores some items, and deletes others. The result requires both to hold.
func (w *world) storeAndDelete(prefix string) (check func()) {
	w.t.Helper()
	m := w.running()[0]
	kept, deleted := w.fill(m, prefix+"kept", 30, "v"), w.fill(m, prefix+"deleted", 10, "v")
	w.must(history.DeleteAll(w.target(m), deleted))
	time.Sleep(history.ReplicationDelay)
	return func() {
		w.t.Helper()
		w.awaitValues(kept, "v")
		w.must(w.have(deleted, ""))
	}
}

// hasWholeRecord reports whether a server of m has a key without the prefix of a shard.
func (m *machine) hasWholeRecord(key string) bool {
	return len(m.servers) > 0 && m.servers[0].Value(key) != nil
}

// Clients notice nothing, the items keep their cas, and the spare replicas go with their files and records.
func TestSimAdoptionCopiesNothing(t *testing.T) {
	everyStorage(t, 4, func(w *world) {
		check := w.storeAndDelete("")
		before := w.do(w.n(1), history.Op{Kind: history.Get, Key: "kept0"})
		l := w.startLoad(w.machines, 20*time.Millisecond, history.Registers, history.Increments(w.fill(w.n(1), "counter", 1, "0")[0]))
		w.adopt(2)
		w.awaitHealthy()
		w.noFailures(l.finish())
		check()
		if after := w.do(w.n(4), history.Op{Kind: history.Get, Key: "kept0"}); after != before {
			w.t.Errorf("%v has become %v", before, after)
		}
		if copied := w.journal.count("copying a shard"); copied > 0 {
			w.t.Errorf("%d replicas were copied", copied)
		}
		holders := w.holders(w.firstShard())
		w.await("only the holders have the data", func() error {
			for _, m := range w.machines {
				holds := slices.Contains(holders, m)
				if w.durable && logfiles.Used(m.dir) != holds {
					return fmt.Errorf("the files of %v", m)
				}
				if w.serversEach > 0 && w.sharers == 0 && m.hasWholeRecord("kept0") != holds {
					return fmt.Errorf("the records of %v", m)
				}
			}
			return nil
		})
	})
}

// The only shard has all items, so it keeps its replicas until they are divided.
func TestSimFewerReplicasApplyOnlyAfterTheCopy(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 1}, func(w *world) {
		check := w.storeAndDelete("")
		copying := w.atStep(config.Migration, 0)
		w.must(w.reshard(w.n(1), 2, 1))
		<-copying
		if holders := w.holders(w.firstShard()); len(holders) != 3 {
			w.t.Errorf("during the copy, only %v have the items", holders)
		}
		if _, err := w.command(w.n(1), "/shards", "replicas", "3"); err == nil || !strings.Contains(err.Error(), "is being divided") {
			w.t.Errorf("a change of the replicas, which the end of the copy would undo, gets %v", err)
		}
		w.must(w.awaitResharding(w.n(1)))
		if holders := w.holdersOfLastShard(); len(holders) != 1 {
			w.t.Errorf("after the copy, %v have a shard", holders)
		}
		check()
	})
}

// Adopted replicas restart, serve beside later ones, and are replaced one by one.
func TestSimAdoptedReplicasAreReplaced(t *testing.T) {
	everyStorage(t, 3, func(w *world) {
		checks := []func(){w.storeAndDelete("before")}
		w.adopt(3)
		w.replicas = 3
		after := func(what string) {
			w.t.Helper()
			w.journal.note("checking after %s", what)
			w.awaitHealthy()
			checks = append(checks, w.storeAndDelete(fmt.Sprint(len(checks))))
			for _, check := range checks {
				check()
			}
		}
		if w.durable {
			w.kill(w.machines...)
			w.start(w.machines...)
			after("a crash of all")
			if copied := w.journal.count("copying a shard"); copied > 0 {
				w.t.Errorf("%d replicas were copied", copied)
			}
		}
		w.kill(w.n(1))
		w.wipe(w.n(1))
		w.start(w.n(1))
		after("the loss of n1")
		w.partition(w.n(2))
		time.Sleep(5 * time.Second)
		w.heal()
		after("a partition")
		w.restart(w.n(3))
		after("a restart")
		for _, replicas := range []int{1, 3} {
			w.must(w.setReplicas(w.n(1), replicas))
			after(fmt.Sprint(replicas, " replicas"))
		}
		if w.durable {
			w.kill(w.machines...)
			w.start(w.machines...)
			after("another crash of all")
		}
		w.await("no adopted replica has left anything", func() error {
			for _, m := range w.machines {
				if (w.durable && logfiles.Used(m.dir)) || m.hasWholeRecord("beforekept0") {
					return fmt.Errorf("%v has", m)
				}
			}
			return nil
		})
	})
}

// Each run begins attune shards under load, and meets a fault after one of its steps. The command is then repeated. The runs take
// turns in levels and storages, and ATTUNE_SIM_FIRST shifts these.
func TestSimGrowthIsInterruptedAtEachStep(t *testing.T) {
	inParallel(t)
	faults := []struct {
		name   string
		strike func(w *world, m *machine)
	}{
		{"killed", interruptions["killed"]}, {"cut off", interruptions["cut off"]}, {"a peer killed", interruptions["a peer killed"]},
		{"all killed", func(w *world, _ *machine) { w.kill(w.machines...) }},
	}
	seed := setting(t, "ATTUNE_SIM_FIRST", 0)
	for step := range reshardSteps + 1 + migrationSteps {
		for i, fault := range faults {
			turn := int(seed) + step + i
			storage := storages[(turn+int(seed)/4)%len(storages)]
			s := storage.shape
			s.controllers, s.shards, s.level, s.seed = 4, 1, allLevels[turn%len(allLevels)], seed
			s.durable = s.durable || fault.name == "all killed"
			t.Run(fmt.Sprint(step, " ", fault.name, " ", s.level, " ", storage.name), func(t *testing.T) {
				inParallel(t)
				simulate(t, s, func(w *world) { w.interruptGrowth(step, fault.strike) })
			})
		}
	}
}

// atGrowthStep is atStep for a resharding, the first cutover after it, and the migration that follows.
func (w *world) atGrowthStep(step int) <-chan *machine {
	switch {
	case step < reshardSteps:
		return w.atStep(config.Resharding, step)
	case step > reshardSteps:
		return w.atStep(config.Migration, step-reshardSteps-1)
	}
	reached := make(chan *machine, 1)
	w.tasks.Go(func() {
		for w.journal.author(adoptedMessage) == nil && w.t.Context().Err() == nil {
			time.Sleep(200 * time.Microsecond)
		}
		reached <- w.journal.author(adoptedMessage)
	})
	return reached
}

func (w *world) interruptGrowth(step int, strike func(*world, *machine)) {
	check := w.storeAndDelete("")
	l := w.startLoad(w.machines, 100*time.Millisecond, history.Counters, history.UniqueSets, history.Removals)
	reached := w.atGrowthStep(step)
	w.must(w.reshard(w.n(2), 3, 3))
	select {
	case m := <-reached:
		strike(w, m)
	case <-time.After(patience):
		w.t.Fatal("the step is not reached")
	}
	l.rules.MayLose = w.mayLoseAt(l.now())
	time.Sleep(4 * time.Second) // longer than commands are held
	w.heal()
	w.start(w.except(w.running()...)...)
	w.awaitHealthy()
	check()
	w.await("the cluster has three shards", func() error {
		if p, err := w.placement(w.n(2)); err == nil && len(p.Shards) == 3 && p.Keyspaces.Last.Ended {
			return nil
		}
		return fmt.Errorf("the command is repeated: %v", w.reshard(w.n(2), 3, 3))
	})
	w.awaitHealthy()
	check()
	l.finish()
}

// mayLoseAt returns the commands whose data a crash at some time may lose. Gossip may not have replicated them, and only
// acknowledged writes are on a disk.
func (w *world) mayLoseAt(crash int64) func(history.Event) bool {
	var losses []history.Loss
	for _, m := range w.machines {
		if anywhere := func(string, string) bool { return true }; m.process == nil && w.gossips() {
			losses = append(losses, history.Loss{Node: m.name, At: crash, Kept: w.durable && w.serversEach == 0, Executes: anywhere})
		}
	}
	return func(e history.Event) bool { return history.MayLose(losses, e) }
}

// An adoption changes no item, so it need not wait for a flush.
func TestSimDelayedFlushOutlastsAnAdoption(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 1}, func(w *world) {
		all := w.fill(w.n(1), "k", 20, "v")
		w.say(w.n(2), "flush_all 20\r\n", "OK\r\n")
		w.adopt(2)
		w.must(w.have(all, "v"))
		time.Sleep(21 * time.Second)
		w.must(w.have(all, ""))
	})
}

// The migration would fail, and the adoption before it could not be undone.
func TestSimFirstKeyspaceIsRefusedBeforeTheAdoptionIfAFlushIsPending(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 1}, func(w *world) {
		w.say(w.n(1), "flush_all 3000\r\n", "OK\r\n")
		time.Sleep(time.Second)
		_, err := w.command(w.n(1), "/estimate", "action", "set", "prefix", "s:", "option", "memory=20%") // the command's first step
		if err == nil || !strings.Contains(err.Error(), "flush_all is pending") {
			w.t.Errorf("the estimate has the result %v", err)
		}
	})
}

// The first keyspace takes its share, and copies only its own keys.
func TestSimFirstKeyspaceKeepsAFullCache(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, tune: sharedCache(policy.LRU)}, func(w *world) {
		sessions := w.fill(w.n(1), "s:", 200, "session")
		for w.stat(w.n(1), "item_memory_bytes") < sharedLimit*98/100 {
			w.pourAll(w.n(1), keys(fmt.Sprint(w.items(), "-"), 10))
		}
		before := w.items()
		w.adopt(3)
		if adopted := w.items(); adopted != before {
			w.t.Errorf("%d of %d items are adopted", adopted, before)
		}
		w.migrate("s:", "eviction=none", "memory=10%")
		w.must(w.have(sessions, "session"))
		time.Sleep(3 * time.Second)
		after, copied := w.items(), w.keyspaceTable().Last.Copied
		w.t.Logf("%d of %d items are kept", after, before)
		if after < before*88/100 || copied != int64(len(sessions)) {
			w.t.Errorf("%d of %d items are kept, and %d were copied", after, before, copied)
		}
	})
}

// The records of an adopted replica have no prefix, and share the servers with those of the other shards.
func TestSimKeyOfAnAdoptedReplicaIsNoRecordOfAnotherShard(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 1, serversEach: 1}, func(w *world) {
		w.adopt(3)
		w.migrate("s:", "eviction=none", "memory=10%")
		sessions := w.fill(w.n(1), "s:", 20, "session")
		lookalikes := w.fill(w.n(1), "~2~s:", 20, "other")
		time.Sleep(time.Second) // until the values are on the servers
		w.must(w.have(sessions, "session"))
		w.must(w.have(lookalikes, "other"))
	})
}

// Also a controller that has never had an adopted replica stores a layout that release 0.10.0 cannot parse. An attempt that fails
// leaves none such.
func TestSimAdoptionChangesTheFormatOfTheLayout(t *testing.T) {
	simulate(t, shape{level: sequential, controllers: 3, shards: 1, durable: true}, func(w *world) {
		layoutsBegin := func(prefix string) {
			w.await("the layouts begin with "+prefix, func() error {
				for _, m := range w.machines {
					if layout, err := os.ReadFile(filepath.Join(m.dir, "shards.json")); !strings.HasPrefix(string(layout), prefix) {
						return fmt.Errorf("%v has %s: %v", m, layout, err)
					}
				}
				return nil
			})
		}
		held := w.atStep(config.Resharding, reshardHolds)
		w.must(w.reshard(w.n(1), 1, 3))
		w.kill(<-held)
		time.Sleep(4 * time.Second)
		w.start(w.n(1))
		w.awaitHealthy()
		layoutsBegin(`{"level":"sequential"}`)
		w.adopt(3)
		w.start(w.addMachine())
		w.awaitHealthy()
		layoutsBegin("[2,{")
	})
}
