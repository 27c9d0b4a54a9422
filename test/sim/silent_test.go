package sim

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/ordered"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// groups has the Raft groups of a process. It keeps none of them in memory.
type groups struct {
	mu  sync.Mutex
	all []weak.Pointer[ordered.Engine]
}

// collect returns a config.Hooks.Wrap that notes each group, and then calls next unless that is nil.
func (g *groups) collect(next func(consistency.Engine) consistency.Engine) func(consistency.Engine) consistency.Engine {
	return func(e consistency.Engine) consistency.Engine {
		group, isGroup := e.(*ordered.Engine)
		if isGroup {
			g.mu.Lock()
			g.all = append(g.all, weak.Make(group))
			g.mu.Unlock()
		}
		if next == nil {
			return e
		}
		return next(e)
	}
}

func (g *groups) list() (all []*ordered.Engine) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.all {
		all = append(all, p.Value())
	}
	return slices.DeleteFunc(all, func(e *ordered.Engine) bool { return e == nil })
}

// suspect makes the peers of a controller take it for silent, while it goes on serving.
func (w *world) suspect(suspected *machine) {
	w.journal.note("suspect the leaders at %v", suspected)
	for _, m := range w.running() {
		for _, g := range m.process.groups.list() {
			for _, member := range g.Status().Members {
				if member.Name == suspected.name && m != suspected {
					g.PeerSilent(member.ID)
				}
			}
		}
	}
}

// suspectAtRandom suspects a controller, or none. Its choices do not change the other faults of a seed.
func (s *story) suspectAtRandom() {
	choices := rand.New(rand.NewPCG(s.seed, uint64(s.load.now())))
	if choices.IntN(2) == 0 {
		s.suspect(s.machines[choices.IntN(len(s.machines))])
	}
}

// leaderChanges returns a function that counts the terms since this call, in all groups of n1.
func (w *world) leaderChanges() func() int {
	sumOfTerms := func() (sum int) {
		for _, g := range w.n(1).process.groups.list() {
			sum += int(g.Status().Term)
		}
		return sum
	}
	before := sumOfTerms()
	return func() int { return sumOfTerms() - before }
}

// shardsLedBy returns how many groups a controller leads.
func shardsLedBy(m *machine) (n int) {
	for _, g := range m.process.groups.list() {
		if g.Status().Role == "leader" {
			n++
		}
	}
	return n
}

// busiestLeader returns the controller that leads the most groups.
func (w *world) busiestLeader() *machine {
	return slices.MaxFunc(w.running(), func(a, b *machine) int { return shardsLedBy(a) - shardsLedBy(b) })
}

// longestWait ends clients, requires that no command has failed, and returns the time of the slowest one.
func (w *world) longestWait(clients []*steadyClient) (longest time.Duration) {
	w.t.Helper()
	for _, c := range clients {
		c.finish()
		if c.broken != nil || len(c.failedReads)+len(c.failedSets)+len(c.falseReads) > 0 {
			w.t.Errorf("a client has failed: %+v", *c)
		}
		longest = max(longest, c.slowest)
	}
	return longest
}

// leaderLayouts runs a test on clusters of three with data-dir, once their leaders are in their places.
func leaderLayouts(t *testing.T, tune func(*controller.Config), test func(w *world)) {
	inParallel(t)
	for name, shards := range map[string]int{"one shard": 0, "16 shards": 16} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels[:1], shape{controllers: 3, shards: shards, durable: true, tune: tune}, func(w *world) {
				time.Sleep(10 * time.Second)
				test(w)
			})
		})
	}
}

func TestSimProxyHidesASilentLeader(t *testing.T) {
	inParallel(t)
	for name, s := range map[string]shape{
		"one shard":  {controllers: 3},
		"five":       {controllers: 5},
		"a keyspace": {controllers: 3, keyspaces: "steady1 shards=1"},
		"16 shards":  {controllers: 3, shards: 16},
		"leases":     withLeases(shape{controllers: 3}),
	} {
		s.durable = true
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels[:1], s, func(w *world) {
				proxies := w.startProxies()
				for range 2 {
					time.Sleep(w.between(6*time.Second, 7*time.Second))
					clients, counting := w.startSteadyClients(proxies), w.startCountingClients(proxies, "count", 2)
					time.Sleep(300 * time.Millisecond)
					w.freeze(w.busiestLeader())
					time.Sleep(2 * time.Second)
					longest := w.longestWait(clients)
					w.t.Log("the longest wait:", longest)
					if longest > 450*time.Millisecond {
						w.t.Errorf("a command has waited %v", longest)
					}
					w.requireExact(counting, never)
					w.heal()
					w.awaitHealthy()
				}
			})
		})
	}
}

// With an eventual keyspace, a proxy takes 0.6 s to call a controller silent. A command that the election has failed at another
// controller must not spend the rest of that time at the former leader.
func TestSimRepeatsAvoidASilentLeader(t *testing.T) {
	inParallel(t)
	for i := 1; i <= 3; i++ { // one of them leads the default keyspace
		t.Run(fmt.Sprint("n", i), func(t *testing.T) {
			simulate(t, shape{level: linearizable, controllers: 3, durable: true, keyspaces: "page: level=eventual"}, func(w *world) {
				elsewhere := slices.DeleteFunc(w.startProxies(), func(p history.Target) bool { return p.Name == fmt.Sprint("proxy of ", w.n(i)) })
				time.Sleep(w.between(6*time.Second, 7*time.Second))
				clients := w.startSteadyClients(elsewhere)
				time.Sleep(300 * time.Millisecond)
				w.freeze(w.n(i))
				time.Sleep(2 * time.Second)
				longest := w.longestWait(clients)
				if longest > 450*time.Millisecond {
					w.t.Errorf("a command has waited %v", longest)
				}
				w.heal()
			})
		})
	}
}

func TestSimWrongSuspicionsFailNoCommand(t *testing.T) {
	leaderLayouts(t, withLeases(shape{}).tune, func(w *world) {
		changes := w.leaderChanges()
		l := (&load{w: w, proxies: w.startProxies()}).start(nil, 10*briskly, proxiedWorkloads)
		for range 8 {
			time.Sleep(w.between(200*time.Millisecond, time.Second))
			w.suspect(w.busiestLeader())
		}
		w.noFailures(l.finish())
		if changes() == 0 {
			w.t.Error("no leader was replaced, so nothing was tested")
		}
	})
}

// A leader that is only slow still answers pings.
func TestSimSlownessCausesNoElection(t *testing.T) {
	inParallel(t)
	slowSyncs := func(w *world) {
		for _, m := range w.machines {
			m.disk.delay.Store(int64(200 * time.Millisecond))
		}
	}
	for name, burden := range map[string]func(w *world){
		"slow syncs":  slowSyncs,
		"far regions": (*world).spreadOverRegions,
		"one long sync": func(w *world) {
			leader := w.busiestLeader()
			leader.disk.delay.Store(int64(700 * time.Millisecond))
			time.AfterFunc(100*time.Millisecond, func() { leader.disk.delay.Store(0) })
		},
		"large values": func(w *world) {
			slowSyncs(w)
			for i, m := range w.machines {
				w.do(m, history.Op{Kind: history.Set, Key: fmt.Sprint("large", i), Value: strings.Repeat("v", 20<<20)})
			}
		},
		"a state transfer": func(w *world) {
			w.fill(w.n(1), "k", 500, strings.Repeat("v", 20_000))
			w.start(w.addMachine())
			w.awaitHealthy()
		},
	} {
		t.Run(name, func(t *testing.T) {
			tune := func(c *controller.Config) { c.MaxItemSize, c.MemoryLimit = 21<<20, 4<<30 }
			leaderLayouts(t, tune, func(w *world) {
				changes := w.leaderChanges()
				burden(w)
				failed := w.addFor(15*time.Second, w.machines[:3]...)
				movesShards := w.sharded() && len(w.machines) > 3
				if failed > 0 || (changes() > 0 && !movesShards) {
					w.t.Errorf("%d elections, and %d adds have failed", changes(), failed)
				}
			})
		})
	}
}

// spreadOverRegions puts three controllers at round trips of 60, 80 and 140 ms from each other.
func (w *world) spreadOverRegions() {
	places := map[netip.Addr]time.Duration{w.n(1).ip: 0, w.n(2).ip: 30 * time.Millisecond, w.n(3).ip: 70 * time.Millisecond}
	w.net.SetDistance(func(from, to netip.Addr) time.Duration { return (places[from] - places[to]).Abs() })
}

// The test compares leaders and not terms, as votes may be split.
func TestSimRecurringPauseMovesTheLeaderOnce(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, durable: true}, func(w *world) {
		for i := range 10 {
			paused := w.leader(w.machines...)
			w.freeze(paused)
			time.Sleep(400 * time.Millisecond)
			w.heal()
			time.Sleep(w.between(2*time.Second, 4*time.Second))
			moved := w.leader(w.machines...) != paused
			if moved != (i == 0) {
				w.t.Errorf("pause %d: the leader has moved: %v", i+1, moved)
			}
		}
	})
}
