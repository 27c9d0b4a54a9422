package sim

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

// durableLayouts runs a test on controllers with data-dir, with one shard and with several.
func durableLayouts(t *testing.T, levels []consistency.Level, controllers int, test func(w *world)) {
	inParallel(t)
	s := shape{controllers: controllers, durable: true}
	t.Run("one shard", func(t *testing.T) { everyLevel(t, levels, s, test) })
	sharded := s
	sharded.shards, sharded.replicas = 2, controllers
	t.Run("shards", func(t *testing.T) { everyLevel(t, levels, sharded, test) })
}

// tokens stores items with the value "v" and a TTL at the first running controller, and returns their keys.
func (w *world) tokens(prefix string, ttl time.Duration) []string {
	w.t.Helper()
	all := keys(prefix, 10)
	w.sayEach(w.running()[0], all, fmt.Sprintf("set KEY 0 %d 1\r\nv\r\n", int(ttl.Seconds())), "STORED\r\n")
	if w.gossips() {
		time.Sleep(history.ReplicationDelay)
	}
	return all
}

// neverServe reads keys at some controllers without a pause, from before they listen until all of them answer with
// misses. No read may be a hit.
func (w *world) neverServe(keys []string, at ...*machine) {
	w.t.Helper()
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(time.Millisecond) {
		misses := 0
		for _, m := range at {
			read, _ := history.ReadAll(w.target(m), keys) // it may not serve yet
			w.must(noKeys("served by "+m.name, having(history.Hit, read)))
			misses += len(having(history.Miss, read))
		}
		if misses == len(at)*len(keys) {
			return
		}
	}
	w.t.Fatal("the reads go on failing")
}

// expireAt requires that items are there two seconds before a time, and gone a second after it.
func (w *world) expireAt(keys []string, end time.Time) {
	w.t.Helper()
	time.Sleep(time.Until(end) - 2*time.Second)
	w.must(w.have(keys, "v"))
	time.Sleep(3 * time.Second)
	w.must(w.have(keys, ""))
}

// shiftClock makes the wall clock of a running controller wrong, until it is killed. For its next start, the clock has
// jumped by -offset.
func (w *world) shiftClock(m *machine, offset time.Duration) {
	w.t.Helper()
	_, err := w.command(m, "/fault", "kind", "clock", "offset", offset.String(), "for", "1h")
	w.must(err)
}

// eachFile calls fn with the files in the data directory of a controller whose names match a pattern.
func (w *world) eachFile(m *machine, pattern string, fn func(path string) error) {
	w.t.Helper()
	w.must(filepath.WalkDir(m.dir, func(path string, file fs.DirEntry, err error) error {
		if err != nil || file.IsDir() {
			return err
		}
		if matches, _ := filepath.Match(pattern, file.Name()); matches { // the pattern is valid
			return fn(path)
		}
		return nil
	}))
}

// removeOffsets does to stopped controllers what a start of release 0.9.0 does: it removes all temporary files. Those by
// which the controllers would count their downtime must be among them.
func (w *world) removeOffsets(machines ...*machine) {
	for _, m := range machines {
		w.eachFile(m, "*.tmp", os.Remove)
	}
}

// The first outage is a crash right after the first writes of an idle cluster, and the second an orderly stop.
func TestSimDowntimeCountsTowardsExpiry(t *testing.T) {
	for _, controllers := range []int{1, 3} {
		t.Run(fmt.Sprint(controllers), func(t *testing.T) {
			durableLayouts(t, allLevels, controllers, func(w *world) {
				time.Sleep(20 * time.Second)
				end := time.Now().Add(time.Minute)
				long := w.tokens("long", time.Minute)
				for _, stop := range []func(...*machine){w.kill, func(all ...*machine) { w.must(w.stop(all...)) }} {
					short := w.tokens("short", 6*time.Second)
					stop(w.machines...)
					time.Sleep(9 * time.Second)
					w.start(w.machines...)
					w.neverServe(short, w.machines...)
					w.awaitHealthy()
				}
				w.expireAt(long, end)
			})
		})
	}
}

func TestSimDowntimeCountsTowardsADelayedFlush(t *testing.T) {
	durableLayouts(t, orderedLevels, 3, func(w *world) {
		all := w.fill(w.n(1), "k", 10, "v")
		w.say(w.n(1), "flush_all 6\r\n", "OK\r\n")
		w.kill(w.machines...)
		time.Sleep(9 * time.Second)
		w.start(w.machines...)
		w.neverServe(all, w.machines...)
	})
}

// Each controller is the survivor once. It may be asked while it has no quorum, and either it or its peer is elected.
func TestSimSurvivorServesNothingThatHasExpired(t *testing.T) {
	durableLayouts(t, orderedLevels, 3, func(w *world) {
		end := time.Now().Add(200 * time.Second)
		long := w.tokens("long", 200*time.Second)
		for _, survivor := range w.machines {
			short, peers := w.tokens("short", 6*time.Second), w.except(survivor)
			w.must(w.have(short, "v"))
			w.kill(peers...)
			time.Sleep(9 * time.Second)
			w.must(noKeys("served without a quorum", having(history.Hit, w.doAll(survivor, history.Get, short, ""))))
			if w.level == sequential {
				w.getsAre(history.Hit, survivor, long)
			}
			w.start(peers[0])
			w.neverServe(short, survivor, peers[0])
			w.start(peers[1])
			w.awaitHealthy()
		}
		w.expireAt(long, end)
	})
}

// The first item expires before the survivor has noticed that it has no quorum, and the second long after that.
func TestSimExpiredKeyFailsNoMultiGetWithoutAQuorum(t *testing.T) {
	for _, eviction := range []policy.Eviction{policy.Adaptive, policy.None} {
		s := shape{level: sequential, controllers: 3, tune: func(c *controller.Config) { c.Eviction = eviction }}
		t.Run(eviction.String(), func(t *testing.T) {
			for _, s.shards = range []int{0, 2} {
				simulate(t, s, func(w *world) {
					survivor := w.n(1)
					w.say(survivor, "set live 0 0 1\r\nv\r\nset second 0 8 1\r\nv\r\nset first 0 1 1\r\nv\r\n", "STORED\r\nSTORED\r\nSTORED\r\n")
					time.Sleep(500 * time.Millisecond)
					w.kill(w.except(survivor)...)
					for _, step := range []struct {
						key   string
						after time.Duration
					}{{"first", 600 * time.Millisecond}, {"second", 9 * time.Second}} {
						time.Sleep(step.after)
						if eviction == policy.None {
							w.getsAre(history.Unknown, survivor, []string{step.key})
						} else {
							w.say(survivor, "get "+step.key+" live\r\n", "VALUE live 0 1\r\nv\r\nEND\r\n")
						}
					}
				})
			}
		})
	}
}

func TestSimSurvivorServesNothingAfterADelayedFlush(t *testing.T) {
	durableLayouts(t, orderedLevels, 3, func(w *world) {
		all := w.fill(w.n(1), "k", 10, "v")
		w.say(w.n(1), "flush_all 6\r\n", "OK\r\n")
		w.must(w.have(all, "v"))
		time.Sleep(time.Second)
		w.kill(w.n(2), w.n(3))
		time.Sleep(9 * time.Second)
		w.must(noKeys("served without a quorum", having(history.Hit, w.doAll(w.n(1), history.Get, all, ""))))
		w.start(w.n(2))
		w.neverServe(all, w.n(1), w.n(2))
	})
}

// The wrong clock is in every quorum, as only one peer returns at first. Each controller has it once.
func TestSimOneClockAheadAtBootChangesNoExpiry(t *testing.T) {
	durableLayouts(t, orderedLevels[:1], 3, func(w *world) {
		end := time.Now().Add(200 * time.Second)
		long := w.tokens("long", 200*time.Second)
		for _, wrong := range w.machines {
			w.shiftClock(wrong, -20*time.Hour)
			time.Sleep(time.Second)
			short, peers := w.tokens("short", 6*time.Second), w.except(wrong)
			w.kill(w.machines...)
			time.Sleep(9 * time.Second)
			w.start(wrong)
			time.Sleep(5 * time.Second)
			w.start(peers[0])
			w.neverServe(short, wrong, peers[0])
			w.must(w.have(long, "v"))
			w.start(peers[1])
			w.awaitHealthy()
		}
		w.expireAt(long, end)
	})
}

// The first quorum is n2, whose clock is behind after the boot, and n1, whose clock is right or ahead.
func TestSimClockBehindAtBootDelaysExpiryByTheOutageAtMost(t *testing.T) {
	for name, jump := range map[string]time.Duration{"right": time.Millisecond, "ahead": 20 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			durableLayouts(t, orderedLevels[:1], 3, func(w *world) {
				w.shiftClock(w.n(1), -jump)
				w.shiftClock(w.n(2), 20*time.Second)
				time.Sleep(time.Second)
				end := time.Now().Add(time.Minute)
				long := w.tokens("long", time.Minute)
				w.kill(w.machines...)
				killed := time.Now()
				time.Sleep(9 * time.Second)
				w.start(w.n(1), w.n(2))
				w.await("both are ready", w.allReady)
				outage := time.Since(killed)
				w.start(w.n(3))
				w.awaitHealthy()
				time.Sleep(time.Until(end) - 2*time.Second)
				w.must(w.have(long, "v"))
				time.Sleep(outage + 3*time.Second)
				w.must(w.have(long, ""))
			})
		})
	}
}

// The controller with the wrong clock runs alone for a while, so it believes that all items have expired.
func TestSimClockAheadAtBootExpiresNothingAtPeers(t *testing.T) {
	durableLayouts(t, gossipLevels, 3, func(w *world) {
		long := w.tokens("long", 30*time.Minute)
		w.kill(w.machines...)
		w.start(w.n(1))
		w.await("n1 takes a fault", func() error {
			_, err := w.command(w.n(1), "/fault", "kind", "clock", "offset", "20h", "for", "90s")
			return err
		})
		time.Sleep(40 * time.Second)
		w.start(w.n(2), w.n(3))
		time.Sleep(40 * time.Second)
		w.getsAre(history.Hit, w.n(2), long)
		w.getsAre(history.Hit, w.n(3), long)
		time.Sleep(30 * time.Second)
		w.awaitValues(long, "v")
	})
}

// The first outage cannot be counted, as the directories are like those of release 0.9.0. The second must not make up for it.
func TestSimUncountedDowntimeExpiresNothingEarlyLater(t *testing.T) {
	durableLayouts(t, orderedLevels[:1], 3, func(w *world) {
		w.tokens("old", time.Hour)
		w.kill(w.machines...)
		w.removeOffsets(w.n(1), w.n(2))
		time.Sleep(10 * time.Minute)
		w.start(w.n(1), w.n(2))
		w.await("both are ready", w.allReady)
		end := time.Now().Add(time.Minute)
		long := w.tokens("long", time.Minute)
		w.kill(w.n(1), w.n(2))
		time.Sleep(9 * time.Second)
		w.start(w.n(2), w.n(3)) // n3 has an offset from before the first outage
		w.await("both are ready", w.allReady)
		w.expireAt(long, end)
	})
}

// While their disks hang, the followers leave the last heartbeats of their leader unread. One of them then takes its place.
func TestSimLateHeartbeatsDelayNoExpiry(t *testing.T) {
	everyLevel(t, orderedLevels, shape{controllers: 3, durable: true}, func(w *world) {
		leader := w.leader(w.machines...)
		followers := w.except(leader)
		end := time.Now().Add(time.Minute)
		long := w.tokens("long", time.Minute)
		for _, m := range followers {
			w.hangDisk(m)
		}
		w.say(leader, "set k 0 0 1\r\nv\r\n", "SERVER_ERROR timed out; the outcome is unknown\r\n")
		w.kill(leader)
		time.Sleep(12 * time.Second)
		for _, m := range followers {
			w.mendDisk(m)
		}
		w.await("both are ready", w.allReady)
		w.expireAt(long, end)
	})
}
