package sim

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// flush_all races with sets at all controllers, whose leader restarts again and again.
func TestSimFlushRacesWithSets(t *testing.T) {
	everyLevel(t, orderedLevels, shape{controllers: 3, durable: true}, func(w *world) {
		l := w.startLoad(w.machines, briskly, history.Flushes)
		for range 3 {
			time.Sleep(time.Second)
			w.restart(w.leader(w.machines...))
			w.await("all are ready", w.allReady)
		}
		l.finish()
	})
}

// flush_all races with sets at all controllers, each of which is cut off in turn.
func TestSimFlushRacesWithPartitions(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		l := w.startLoad(w.machines, briskly, history.Flushes)
		for i := range 6 {
			w.partition(w.machines[i%3])
			time.Sleep(time.Second)
			w.heal()
			time.Sleep(500 * time.Millisecond)
		}
		l.finish()
	})
}

// A delayed flush comes although the leader is killed meanwhile. It takes what was set before its time, and
// nothing else.
func TestSimDelayedFlushSurvivesItsLeader(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, durable: true}, func(w *world) {
		before, leader := w.fill(w.n(1), "before", 50, "v"), w.leader(w.machines...)
		w.say(w.bystander(leader), "flush_all 10\r\n", "OK\r\n")
		w.kill(leader)
		w.start(leader)
		w.await("all are ready", w.allReady)
		w.must(w.have(before, "v"))
		time.Sleep(11 * time.Second)
		w.must(w.have(before, ""))
		after := w.fill(w.n(3), "after", 50, "v")
		time.Sleep(11 * time.Second)
		w.must(w.have(after, "v"))
	})
}

// A prefix is flushed while a controller is cut off, and then all are killed.
func TestSimFlushedPrefixSurvivesAPartitionAndKills(t *testing.T) {
	everyLevel(t, allLevels, shape{controllers: 3, durable: true}, func(w *world) {
		flushed, other := w.fill(w.n(1), "a:", 2, "old"), w.fill(w.n(1), "b", 1, "old")
		w.partition(w.n(3))
		time.Sleep(electionOutage)
		w.say(w.n(1), "flush_prefix a:\r\n", "OK\r\n")
		again := w.fill(w.n(1), "a:", 1, "new")
		w.kill(w.machines...)
		w.heal()
		w.start(w.machines...)
		w.await("all are ready", w.allReady)
		time.Sleep(settling)
		w.must(errors.Join(w.have(again, "new"), w.have(flushed[1:], ""), w.have(other, "old")))
		for _, m := range w.machines {
			w.await("the flushed item is removed", func() error {
				if items := w.statsOf(m, "stats")["curr_items"]; items != fmt.Sprint(len(probeKeys)+2) {
					return fmt.Errorf("%v has %s items", m, items)
				}
				return nil
			})
		}
	})
}

// An item with a short TTL replaces one without while a controller is cut off, and expires before the network
// heals. No controller returns the old value then.
func TestSimExpiredItemReplacesAMissedOne(t *testing.T) {
	for name, lasts := range map[string]time.Duration{"connections stay": 2 * time.Second, "connections break": 10 * time.Second} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
				all := w.fill(w.n(1), "k", 30, "old")
				w.partition(w.n(3))
				for _, key := range all {
					w.say(w.n(1), "set "+key+" 0 1 3\r\nnew\r\n", "STORED\r\n")
				}
				time.Sleep(lasts)
				w.say(w.n(2), "get k0\r\n", "END\r\n")
				w.say(w.n(3), "get k0\r\n", "VALUE k0 0 3\r\nold\r\nEND\r\n")
				w.heal()
				for range 4 {
					time.Sleep(settling)
					w.must(w.have(all, ""))
				}
			})
		})
	}
}
