package sim

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// requireOnlyProbes requires that the disks are probed, and not written, for a period.
func (w *world) requireOnlyProbes(period time.Duration) {
	w.t.Helper()
	var n int64
	for _, m := range w.machines {
		n -= m.disk.all.Load()
	}
	time.Sleep(period)
	for _, m := range w.machines {
		n += m.disk.all.Load()
	}
	if probes := int64(len(w.machines)) * int64(period/(500*time.Millisecond)); n > probes {
		w.t.Errorf("%d writes, of which only %d are probes", n, probes)
	}
}

// firstLine returns the first line of the reply to a command.
func (w *world) firstLine(m *machine, command string) string {
	c := w.pipeline(m)
	defer c.Close()
	c.SetDeadline(time.Now().Add(patience))
	_, err := io.WriteString(c, command)
	w.must(err)
	line, _ := c.replies.ReadString('\n') // a dismissal may end without a complete line
	return strings.TrimSpace(line)
}

// requireExpiry requires that all running controllers report the time that an item has left.
func (w *world) requireExpiry(key string, at time.Time) {
	w.t.Helper()
	for _, m := range w.running() {
		reply := w.firstLine(m, "mg "+key+" t\r\n")
		seconds, err := strconv.Atoi(strings.TrimPrefix(reply, "HD t"))
		if off := time.Duration(seconds)*time.Second - time.Until(at); err != nil || off.Abs() > 1500*time.Millisecond {
			w.t.Errorf("%v says %q, with %v left", m, reply, time.Until(at))
		}
	}
}

func TestSimIdleControllerWritesNothing(t *testing.T) {
	for name, s := range map[string]shape{"alone": {controllers: 1}, "one shard": {controllers: 3}, "shards": {controllers: 3, shards: 2}} {
		s.durable = true
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels, s, func(w *world) {
				const period = 20 * time.Second
				items := w.items()
				w.say(w.n(1), "set brief 0 1 1\r\nv\r\nset k 0 2 1\r\nv\r\ntouch k 100\r\n", "STORED\r\nSTORED\r\nTOUCHED\r\n")
				expiry := time.Now().Add(100 * time.Second)
				time.Sleep(2 * period)
				w.requireOnlyProbes(period)
				w.requireExpiry("k", expiry)
				time.Sleep(time.Until(expiry) + period)
				if n := w.items(); n != items {
					w.t.Errorf("%d expired items are left", n-items)
				}
			})
		})
	}
}

// The log ends long before each of these restarts.
func TestSimIdleTimeCountsTowardsExpiry(t *testing.T) {
	for name, s := range map[string]shape{"memory": {}, "disk": {durable: true}, "shards": {durable: true, shards: 2}} {
		s.controllers = 3
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels, s, func(w *world) {
				w.say(w.n(1), "set k 0 200 1\r\nv\r\n", "STORED\r\n")
				expiry := time.Now().Add(200 * time.Second)
				for range 2 {
					time.Sleep(20 * time.Second)
					leader := w.leader(w.machines...)
					for _, m := range append(w.except(leader), leader) {
						w.kill(m)
						w.start(m)
						w.await("they are ready", w.allReady)
						time.Sleep(5 * time.Second)
						w.requireExpiry("k", expiry)
					}
				}
				if w.durable {
					time.Sleep(20 * time.Second)
					w.kill(w.machines...)
				}
				time.Sleep(time.Until(expiry) + time.Second)
				if w.durable {
					w.start(w.machines...)
				}
				w.await("they are ready", w.allReady)
				w.getsAre(history.Miss, w.n(1), []string{"k"})
			})
		})
	}
}

// A member misses the idle time, and returns with a wall clock that is behind. It has the whole log, so it may be elected.
func TestSimClockBehindAtBootUndoesNoIdleTime(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, durable: true}, func(w *world) {
		for round := range 8 {
			leader := w.leader(w.machines...)
			wrong := w.except(leader)[round%2]
			w.shiftClock(wrong, time.Hour)
			time.Sleep(time.Second)
			end := time.Now().Add(time.Minute)
			all := w.tokens(fmt.Sprint("k", round), time.Minute)
			time.Sleep(time.Second)
			w.kill(wrong)
			time.Sleep(30 * time.Second)
			w.kill(leader)
			killed := time.Now()
			w.partition(wrong)
			w.start(wrong)
			time.Sleep(3*time.Second + time.Duration(round)*170*time.Millisecond) // until both campaign, so that either may be first
			w.heal()
			w.await("both are ready", w.allReady)
			outage := time.Since(killed)
			w.start(leader)
			w.awaitHealthy()
			time.Sleep(time.Until(end) - 2*time.Second)
			w.must(w.have(all, "v"))
			time.Sleep(outage + 3*time.Second)
			w.must(w.have(all, ""))
		}
	})
}

func TestSimIdleLogWaitsForADelayedFlush(t *testing.T) {
	durableLayouts(t, orderedLevels, 3, func(w *world) {
		const period = 20 * time.Second
		all, end := w.fill(w.n(1), "k", 10, "v"), time.Now().Add(100*time.Second)
		w.say(w.n(1), "flush_all 100\r\n", "OK\r\n")
		time.Sleep(period)
		w.requireOnlyProbes(period)
		w.kill(w.leader(w.machines...))
		w.expireAt(all, end)
	})
}

func TestSimErrorsNameStalledDisks(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, healthy := range []int{0, 1} {
			t.Run(fmt.Sprintf("shards=%d, healthy=%d", shards, healthy), func(t *testing.T) {
				everyLevel(t, orderedLevels[:1], shape{controllers: 3, shards: shards, durable: true}, func(w *world) {
					at := w.leader(w.machines...)
					stalled := append(w.except(at), at)[:3-healthy]
					for _, m := range stalled {
						w.hangDisk(m)
					}
					for i := range 40 {
						for _, command := range []string{"add k%d 0 0 1\r\nv\r\n", "get k%d\r\n"} {
							w.tasks.Go(func() {
								reply := w.firstLine(at, fmt.Sprintf(command, i))
								isKnown := healthy == 0 || i >= 4 // peers announce a stall after more than a second
								if isKnown && strings.Contains(reply, "quorum") {
									w.t.Errorf("command %d gets %q", i, reply)
								}
							})
						}
						time.Sleep(250 * time.Millisecond)
					}
					if reply := w.firstLine(at, "set k 0 0 1\r\nv\r\n"); !strings.Contains(reply, "the disk hangs") {
						w.t.Errorf("a set gets %q", reply)
					}
					w.requireText(at, "/api/health", "the disk hangs")
					if healthy > 0 {
						w.requireText(at, "/api/health", "have last reported a slow or stalled disk")
					}
					for _, m := range stalled {
						w.mendDisk(m)
					}
					w.awaitHealthy()
					w.awaitProblems("")
				})
			})
		}
	}
}
