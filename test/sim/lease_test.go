package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

const advisedLease = 100 * time.Millisecond

// leaseClock returns a clock that is exact, or slow by 4.5 or 9 %, which is nearly all that leases allow.
func (w *world) leaseClock(m *machine) func() time.Duration {
	rate := 1 - 0.08*float64((w.seed+uint64(m.group()))%3)
	return func() time.Duration { return time.Hour + time.Duration(rate*float64(time.Since(runBegins))) }
}

// readLease is on in half of the seeds. Their clients are slow, so that long leases cover more of their gets.
func (p plan) readLease() time.Duration {
	return advisedLease * oneOf[time.Duration](rand.New(rand.NewPCG(p.seed, 3)), 0, 0, 0, 1, 5, 5)
}

// leaseReads returns how many gets were local, and how many were not, in the running processes of some machines.
func (w *world) leaseReads(machines ...*machine) (local, rounds int) {
	for _, m := range machines {
		stats := w.stats(m)
		count := func(name string) int {
			n, err := strconv.Atoi(cmp.Or(stats[name], "0"))
			w.must(err)
			return n
		}
		local += count("leased_reads")
		rounds += count("unleased_reads")
	}
	return local, rounds
}

func (s *story) noteLeases() {
	if local, rounds := s.leaseReads(s.machines...); local > 0 {
		s.journal.note("%d gets by a lease, %d by a round", local, rounds)
	}
}

func withLeases(s shape) shape {
	s.level = linearizable
	s.tune = func(c *controller.Config) { c.ReadLease = advisedLease }
	return s
}

func (w *world) requireLeasesUsed() {
	w.t.Helper()
	for _, m := range w.running() {
		if local, rounds := w.leaseReads(m); local <= rounds {
			w.t.Errorf("at %v, %d gets were local, and %d were not", m, local, rounds)
		}
	}
}

func TestSimLeasedGetsAskNoPeer(t *testing.T) {
	for name, s := range map[string]shape{
		"embedded": {controllers: 3},
		"servers":  {controllers: 3, serversEach: 1},
		"shards":   {controllers: 3, shards: 4},
		"fallback": {controllers: 3, keyspaces: "k shards=1 fallback=local"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, withLeases(s), func(w *world) {
				const delay = 2 * time.Millisecond
				key := w.fill(w.n(1), "k", 1, "v")[0]
				time.Sleep(5 * time.Second) // until the preferred replicas lead
				w.net.SetQuality(delay, 0)
				for _, m := range w.machines {
					slow := func(read history.ReadOptions) (n int) {
						for range 50 {
							time.Sleep(10 * time.Millisecond)
							began := time.Now()
							if out := w.do(m, history.Op{Kind: history.Get, Key: key, Read: read}); out.Value != "v" {
								w.t.Fatal(out)
							}
							if time.Since(began) >= delay {
								n++
							}
						}
						return n
					}
					plain, demanding := slow(history.ReadOptions{}), slow(history.ReadOptions{Level: "linearizable"})
					if local, rounds := w.leaseReads(m); plain != 2 || demanding != 50 || local != 48 || rounds != 2 {
						w.t.Errorf("%v: %d plain and %d demanding gets waited; %d and %d are counted", m, plain, demanding, local, rounds)
					}
				}
			})
		})
	}
}

// The time at which a connection has last used the lease says nothing about its next command.
func TestSimLeaseEndsForAnOpenConnection(t *testing.T) {
	simulate(t, withLeases(shape{controllers: 3}), func(w *world) {
		l := w.startLoad(w.machines, briskly/4, history.Registers)
		for _, m := range w.machines {
			time.Sleep(2 * time.Second)
			w.partition(m)
			time.Sleep(4 * time.Second)
			w.heal()
		}
		w.awaitHealthy()
		l.finish()
		w.requireLeasesUsed()
	})
}

func TestSimLeasesChangeInAnyOrder(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			simulate(t, shape{level: linearizable, controllers: 3, shards: shards, durable: true}, func(w *world) {
				reload := func(m *machine, length time.Duration) {
					next := w.config(m)
					next.ReadLease = length
					w.must(m.process.node.Load().Reconfigure(next))
				}
				l := w.startLoad(w.machines, briskly, history.Registers)
				for range 20 {
					reload(oneOf(w.rand, w.machines...), advisedLease*oneOf[time.Duration](w.rand, 0, 1, 1, 5))
					time.Sleep(w.between(0, time.Second))
				}
				for _, m := range w.machines {
					reload(m, 0)
				}
				time.Sleep(time.Second)
				before, _ := w.leaseReads(w.machines...)
				time.Sleep(time.Second)
				if after, _ := w.leaseReads(w.machines...); before == 0 || after != before {
					w.t.Errorf("%d gets were local with leases, and %d without", before, after-before)
				}
				w.noFailures(l.finish())
			})
		})
	}
}

func TestSimLeasesInCutovers(t *testing.T) {
	simulate(t, withLeases(shape{controllers: 3, shards: 1}), func(w *world) {
		load := history.Registers
		load.Prefix = "k:"
		l := w.startLoad(w.machines, briskly/4, load)
		time.Sleep(time.Second)
		w.must(w.reshard(w.n(1), 2, 3))
		w.await("the keys migrate", func() error { return w.setKeyspace(w.n(1), "k:", "shards=1") })
		time.Sleep(time.Second)
		w.noFailures(l.finish())
		w.requireLeasesUsed()
	})
}

// No command waits for a lease when a controller stops in order, whether it leads or not.
func TestSimHandoverWaitsForNoLease(t *testing.T) {
	simulate(t, withLeases(shape{controllers: 3, durable: true}), func(w *world) {
		for i := range 4 {
			m := w.leader(w.machines...)
			if i%2 == 1 {
				m = w.bystander(m)
			}
			own := history.Registers
			own.Prefix = fmt.Sprint(i, ":")
			l := w.startLoad(w.except(m), briskly/4, own)
			for range 10 {
				time.Sleep(briskly)
				w.do(m, history.Op{Kind: history.Get, Key: "k"})
			}
			w.must(w.stop(m))
			time.Sleep(3 * advisedLease)
			for _, e := range l.finish() {
				if took := time.Duration(e.Return - e.Call); took > advisedLease/5 {
					w.t.Errorf("%v took %v", e.Op, took)
				}
			}
			w.start(m)
			w.awaitHealthy()
		}
	})
}

func TestSimRecoveryOutlastsLeases(t *testing.T) {
	simulate(t, withLeases(shape{controllers: 3}), func(w *world) {
		get := history.Op{Kind: history.Get, Key: w.fill(w.n(1), "k", 1, "old")[0]}
		leader := w.leader(w.machines...)
		holder := w.bystander(leader)
		survivor := w.bystander(leader, holder)
		w.partition(survivor) // so it knows of no lease
		time.Sleep(electionOutage)
		for range 3 {
			w.do(holder, get)
		}
		w.kill(leader)
		time.Sleep(5 * time.Millisecond)
		if out := w.do(holder, get); out.Value != "old" {
			w.t.Fatalf("the holder has no lease: %v", out)
		}
		_, err := w.recover(survivor)
		w.must(err)
		if out := w.do(holder, get); out.Status != history.Unknown {
			w.t.Errorf("after the recovery, the holder answers %v", out)
		}
	})
}
