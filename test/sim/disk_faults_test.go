package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// A controller that cannot write is no worse for its peers than a dead one.

// diskFault is a way in which a disk fails.
type diskFault struct {
	begin  func(w *world, m *machine)
	reason string        // what the controller reports
	within time.Duration // when its peers have taken over
}

var (
	hungDisk       = diskFault{(*world).hangDisk, "disk hangs", 6 * time.Second}
	nearlyFullDisk = diskFault{func(w *world, m *machine) { w.fillDisk(m, belowReserve) }, "disk is full", 0}
	fullDisk       = diskFault{func(w *world, m *machine) { w.fillDisk(m, noSpace) }, "disk is full", 6 * time.Second}
	overQuota      = diskFault{func(_ *world, m *machine) { m.disk.overQuota.Store(true) }, "disk is full", 6 * time.Second}
)

func usePebble(c *controller.Config) { c.Backend = "pebble://" + c.DataDir + "/pebble" }

// everyDiskShape runs a test with one shard and with several, in memory and over pebble. With shards, each controller
// forwards some commands.
func everyDiskShape(t *testing.T, test func(w *world)) {
	for name, s := range map[string]shape{"one shard": {controllers: 3}, "shards": {controllers: 4, shards: 4}} {
		s.durable = true
		t.Run(name, func(t *testing.T) { everyLevel(t, allLevels, s, test) })
		s.tune = usePebble
		t.Run(name+" over pebble", func(t *testing.T) { everyLevel(t, outerLevels, s, test) })
	}
}

// mostNeeded returns the leader of the only shard or of the metadata group, or n3 if there is none.
func (w *world) mostNeeded() *machine {
	if w.gossips() && !w.sharded() {
		return w.n(3)
	}
	return w.leader(w.machines...)
}

// respondsInTime sends commands to a controller for a while, and requires a response to each within op-timeout.
func (w *world) respondsInTime(m *machine, period time.Duration) {
	w.t.Helper()
	const most = 1100 * time.Millisecond // deadlines are checked at intervals
	for i := range int(period / (250 * time.Millisecond)) {
		for _, kind := range []history.Kind{history.Get, history.Set, history.Add, history.Delete} {
			w.tasks.Go(func() {
				began := time.Now()
				out := w.do(m, history.Op{Kind: kind, Key: fmt.Sprint("timed-", kind, "-", i), Value: "v"})
				if took := time.Since(began); took > most || out.Status == history.Broken {
					w.t.Errorf("%v %d at %v: %v after %v", kind, i, m, out, took)
				}
			})
		}
		time.Sleep(250 * time.Millisecond)
	}
}

// reports requires that a controller is not ready, and gives the reason everywhere.
func (w *world) reports(m *machine, reason string) {
	w.t.Helper()
	for where, text := range map[string]string{"/readyz": fmt.Sprint(w.ready(m)), "show": w.stats(m)["health"]} {
		if !strings.Contains(text, reason) {
			w.t.Errorf("%s of %v: %q, want %q", where, m, text, reason)
		}
	}
	if w.journal.count("the disk takes no writes")+w.journal.count("until there is free disk space") == 0 {
		w.t.Error("no log has the reason")
	}
}

func TestSimOneBadDiskStaysOne(t *testing.T) {
	for name, fault := range map[string]diskFault{"hung": hungDisk, "nearly full": nearlyFullDisk, "full": fullDisk, "quota": overQuota} {
		t.Run(name, func(t *testing.T) {
			everyDiskShape(t, func(w *world) {
				kept, bad := w.fill(w.n(1), "before", 30, "v"), w.mostNeeded()
				fault.begin(w, bad)
				w.respondsInTime(bad, fault.within)
				for round := range 8 { // a leader offers a shard to its first holder every 5 s
					for _, m := range w.except(bad) {
						added := keys(fmt.Sprint(m, "-", round, "-"), 12)
						for key, out := range w.doAll(m, history.Add, added, "v") {
							if out.Status != history.Stored {
								w.t.Fatalf("add %s: %v", key, out)
							}
						}
						kept = append(kept, added...)
					}
					w.respondsInTime(bad, time.Second)
				}
				w.reports(bad, fault.reason)
				for _, m := range w.except(bad) {
					w.must(w.ready(m))
				}
				w.mendDisk(bad)
				w.awaitHealthy()
				w.awaitValues(kept, "v")
			})
		})
	}
}

// Stalls of any length keep the promises of the ordered levels, though requests end while the log is being written.
func TestSimDiskStallsKeepTheOrder(t *testing.T) {
	for name, shards := range map[string]int{"one shard": 0, "shards": 3} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels, shape{controllers: 3, shards: shards, durable: true}, func(w *world) {
				l := w.startLoad(w.machines, 50*time.Millisecond, history.Registers)
				for stall := 100 * time.Millisecond; stall < 10*time.Second; stall *= 2 {
					m := w.n(1 + w.rand.IntN(3))
					w.hangDisk(m)
					time.Sleep(stall)
					w.mendDisk(m)
					time.Sleep(time.Second)
				}
				w.awaitHealthy()
				l.finish()
			})
		})
	}
}

// A holder shows writes that its disk has not taken, and that no peer has. A connection that has read one must not
// continue at another holder.
func TestSimHungHolderLetsNoConnectionReadBackwards(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, replicas: 2, keyspaces: `"" shards=1`, durable: true}, func(w *world) {
		holders := w.holders(w.firstShard())
		at, key := w.bystander(holders...), w.fill(w.n(1), "k", 1, "old")[0]
		w.awaitReadyPeers(at)
		w.hangDisk(holders[0])
		w.do(holders[0], history.Op{Kind: history.Set, Key: key, Value: "new"})
		get := history.Op{Kind: history.Get, Key: key}
		var readers []*history.Client
		for range 40 { // each connection chooses its holder
			if c := w.connect(at); c.Do(get, 0).Value == "new" {
				readers = append(readers, c)
			}
		}
		if len(readers) == 0 {
			w.t.Fatal("no connection has read the write, so nothing was tested")
		}
		time.Sleep(hungDisk.within)
		for _, c := range readers {
			if out := c.Do(get, 0); !strings.Contains(out.Value, "connect again") {
				w.t.Fatalf("a connection that has read the new value gets %v", out)
			}
		}
	})
}

// A write that waits for the journal makes two replicas differ, but they have not diverged. A reconciliation would replace
// an acknowledged value by one that may be lost.
func TestSimPeerTakesNoUnjournaledWrite(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 2, durable: true}, func(w *world) {
		all := w.fill(w.n(1), "k", 1, "old")
		w.hangDisk(w.n(1))
		w.do(w.n(1), history.Op{Kind: history.Set, Key: all[0], Value: "new"})
		time.Sleep(hungDisk.within)
		if out := w.do(w.n(2), history.Op{Kind: history.Get, Key: all[0]}); out.Value != "old" {
			w.t.Errorf("the peer has %v", out)
		}
		w.mendDisk(w.n(1))
		w.awaitValues(all, "new")
	})
}

// A kill while the disk hangs loses the writes that were not acknowledged, even those that were read, and no others.
func TestSimKillWithAHungDisk(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, durable: true}, func(w *world) {
		all, hung := w.fill(w.n(1), "k", 1, "old"), w.n(1)
		w.hangDisk(hung)
		acknowledged := w.fill(w.n(2), "other", 10, "v")
		if out := w.do(hung, history.Op{Kind: history.Set, Key: all[0], Value: "new"}); out.Status != history.Unknown {
			w.t.Errorf("a write that is not on disk gets %v", out)
		}
		w.say(hung, "get k0\r\n", "VALUE k0 0 3\r\nnew\r\nEND\r\n")
		time.Sleep(hungDisk.within)
		w.kill(hung)
		w.mendDisk(hung)
		w.start(hung)
		w.awaitHealthy()
		w.must(errors.Join(w.have(all, "old"), w.have(acknowledged, "v")))
	})
}

// The controller is killed before the first files of a new replica are complete. It must not report them as damaged.
func TestSimKillWhileAReplicaIsCreated(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, replicas: 2, keyspaces: `"" shards=1`, durable: true}, func(w *world) {
		kept, m := w.fill(w.n(1), "k", 10, "v"), w.bystander(w.holders(w.firstShard())...)
		w.tasks.Go(func() { _ = w.setReplicas(w.n(1), 3) })
		w.awaitMessage("copying a shard")
		time.Sleep(10 * time.Millisecond) // until the map has arrived
		w.hangDisk(m)
		time.Sleep(time.Second)
		w.kill(m)
		w.mendDisk(m)
		w.start(m)
		w.awaitHealthy()
		w.must(w.have(kept, "v"))
	})
}

// A controller that applies no more updates must be expelled, or tombstones take the memory of its peers.
func TestSimBadDiskBlocksNoCollection(t *testing.T) {
	for name, c := range map[string]struct {
		shards int
		pebble bool
	}{"hung": {}, "hung with shards": {shards: 2}, "full pebble": {pebble: true}, "full pebble with shards": {2, true}} {
		s := shape{controllers: 3, shards: c.shards, durable: true, tombstoneMaxAge: time.Minute}
		s.tune = func(cfg *controller.Config) {
			cfg.MemoryLimit = 32 << 20
			if c.pebble && cfg.Name == "n3" {
				usePebble(cfg)
			}
		}
		t.Run(name, func(t *testing.T) {
			everyLevel(t, gossipLevels, s, func(w *world) {
				doomed := w.fill(w.n(1), "doomed", 20, "v")
				if c.pebble {
					w.fillDisk(w.n(3), lastMiB)
				} else {
					w.hangDisk(w.n(3))
				}
				time.Sleep(time.Second)
				w.pour(w.n(1), keys("large", 200), strings.Repeat("v", 100_000), 4, 20*time.Millisecond)
				w.doAll(w.n(1), history.Delete, doomed, "")
				kept := w.fill(w.n(1), "kept", 20, "v")
				w.await("the tombstones are collected", func() error {
					if w.tombstones(w.n(1)) > 0 {
						return errors.New(w.stats(w.n(1))["collection_waits"])
					}
					return nil
				})
				w.mendDisk(w.n(3))
				w.keptAfterReunion(kept)
				w.must(w.have(doomed, ""))
			})
		})
	}
}

// Of two controllers, one counts as the majority. It must not expel the other because its own disk hangs.
func TestSimBadDiskExpelsNoPeer(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 2, durable: true, tombstoneMaxAge: time.Minute}, func(w *world) {
		for _, bad := range w.machines {
			w.bury(bad, "deleted", 20)
			w.hangDisk(bad)
			time.Sleep(hungDisk.within)
			kept := w.fill(w.except(bad)[0], bad.name, 20, "v")
			time.Sleep(collecting)
			w.mendDisk(bad)
			w.keptAfterReunion(kept)
		}
	})
}

// Replicas fill their disks at about the same time. Then no peer can take over, and deletes must make room.
func TestSimAllDisksFullServeReadsAndDeletes(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 4, shards: 4, durable: true}, func(w *world) {
		kept := w.fill(w.n(1), "k", 30, "v")
		for _, m := range w.machines {
			w.fillDisk(m, belowReserve)
			time.Sleep(3 * time.Second)
		}
		w.must(errors.Join(w.allReady(), w.have(kept, "v")))
		for key, out := range w.doAll(w.n(1), history.Add, keys("new", 30), "v") {
			if !strings.Contains(out.Value, "disk is full") {
				w.t.Errorf("add %s: %v", key, out)
			}
		}
		w.doAll(w.n(1), history.Delete, kept, "")
		w.awaitValues(kept, "")
	})
}

// The leader of the metadata group changes the map although its disk is full, and takes no further replica.
func TestSimFullDiskBlocksNoReplacement(t *testing.T) {
	s := shape{controllers: 5, shards: 6, replicas: 2, durable: true, replaceAfter: 10 * time.Second}
	everyLevel(t, []consistency.Level{eventual}, s, func(w *world) {
		full := w.mostNeeded()
		dead := w.except(full)[0]
		held := func(m *machine) (n int) {
			p, err := w.placement(full)
			w.must(err)
			for _, sh := range p.Shards {
				if slices.Contains(w.holders(sh), m) {
					n++
				}
			}
			return n
		}
		before := held(full)
		w.fillDisk(full, belowReserve)
		w.kill(dead)
		time.Sleep(40 * time.Second)
		if held(dead) > 0 || held(full) > before {
			w.t.Errorf("the dead controller holds %d shards, and the full one %d instead of %d", held(dead), held(full), before)
		}
	})
}

func TestSimStartWaitsForItsQuota(t *testing.T) {
	twoLayouts(t, shape{controllers: 3, durable: true}, func(w *world) {
		kept, m := w.fill(w.n(1), "k", 10, "v"), w.n(3)
		w.must(w.stop(m))
		overQuota.begin(w, m)
		w.start(m)
		time.Sleep(10 * time.Second)
		if exited, err := m.exited(); exited {
			w.t.Fatal("the controller has exited:", err)
		}
		w.mendDisk(m)
		w.awaitHealthy()
		w.must(w.have(kept, "v"))
	})
}
