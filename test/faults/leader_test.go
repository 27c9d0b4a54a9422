package faults

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// The leader is stopped. The others elect another and acknowledge a write. Then
// reads are sent to the old one, where they queue in its sockets. When it goes on,
// it still takes itself for the leader, and must not answer them by what it has.
func TestLeaderPausedWithQueuedReads(t *testing.T) {
	beside(t)
	levels(t, func(t *testing.T, level string) {
		run(t, scenario{
			Level:    level,
			workload: history.Registers,
			faults: func(s *stage) {
				for round := range pick(2, 12) {
					pausedLeader(s, fmt.Sprint("paused-", round), level)
				}
			},
		})
	}, linearizable, sequential)
}

// pausedLeader is one round. The reads it queues are part of the history; at the
// sequential level only those of one's own session have to be fresh.
func pausedLeader(s *stage, key, level string) {
	sets := 0
	store := func(n *attunetest.Controller, age string) {
		attunetest.Eventually(s.t, n.Name+" stores "+key, func() bool {
			sets++
			return s.rec.Do(target(n), set(key, fmt.Sprintf("%s.%s%d;", key, age, sets))).Status == history.Stored
		})
	}
	store(s.Nodes[0], "old")
	stale := fmt.Sprintf("%s.old%d;", key, sets)
	old := s.WaitLeader()
	if old == nil {
		return
	}
	old.Pause()
	defer old.Resume()
	fresh := s.WaitLeader(s.Others(old)...)
	if fresh == nil {
		return
	}
	store(fresh, "new") // before the reads are sent: none of them may be older
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			out := s.rec.Do(target(old), get(key))
			if level == linearizable && out.Status == history.Hit && out.Value == stale {
				s.t.Errorf("a stale read of %s at %s, which was paused while another led", key, old.Name)
			}
		})
	}
	time.Sleep(50 * time.Millisecond) // until they are in the sockets, which cannot be observed
	old.Resume()
	wg.Wait()
}

// counting runs a scenario whose workload increments key, and checks the sum.
func counting(t *testing.T, sc scenario, key string) *stage {
	t.Helper()
	sc.sums = true
	sc.prepare = func(s *stage) {
		if out := ask(s.Nodes[0], set(key, fmt.Sprint(counterBegin))); out.Status != history.Stored {
			t.Fatalf("set %s: %v", key, out)
		}
		for _, n := range s.Nodes {
			attunetest.Eventually(t, n.Name+" has the counter", func() bool { return ask(n, get(key)).Status == history.Hit })
		}
		if history.Leaderless(sc.Level) && !sc.bounded {
			pause(t, acquainted)
		}
	}
	s, h := run(t, sc)
	t.Logf("%d increments acknowledged, of %d", h.Answered(), len(h))
	return s
}

// Large values fill the connections between the controllers. The leader must not
// lose its place by that, and when it is killed the next one keeps it, too.
func TestLargeValuesDuringElection(t *testing.T) {
	onlyLong(t)
	run(t, scenario{
		Level: linearizable, MemoryLimit: "1GiB",
		workload: history.Large,
		size:     1 << 20,
		pause:    time.Millisecond,
		faults: func(s *stage) {
			leader := s.WaitLeader()
			if leader == nil {
				return
			}
			term := s.term(leader)
			time.Sleep(10 * time.Second)
			if now := s.WaitLeader(); now != leader || s.term(leader) != term {
				s.t.Errorf("%s lost its place in term %d, without a fault", leader.Name, term)
				return
			}
			leader.Kill()
			fresh := s.WaitLeader(s.Others(leader)...)
			if fresh == nil {
				return
			}
			term = s.term(fresh)
			time.Sleep(10 * time.Second)
			if now := s.WaitLeader(s.Others(leader)...); now != fresh || s.term(fresh) != term {
				s.t.Errorf("%s lost its place in term %d, without a fault", fresh.Name, term)
			}
			leader.Start()
			s.WaitReady(leader)
		},
	})
}
