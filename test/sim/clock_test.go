package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// The items with a TTL have expired only by the wrong clock, so the controller keeps their values.
func TestSimClockAheadAndCutOff(t *testing.T) {
	for _, controllers := range []int{2, 3} {
		t.Run(fmt.Sprint(controllers), func(t *testing.T) {
			simulate(t, shape{level: eventual, controllers: controllers}, func(w *world) {
				ahead := w.n(2)
				w.do(w.n(1), history.Op{Kind: history.Set, Key: "k", Value: "v", TTL: 1800})
				w.awaitValues([]string{"k"}, "v")
				time.Sleep(5 * time.Second)
				_, err := w.command(ahead, "/fault", "kind", "clock", "offset", "1h", "for", "70s")
				w.must(err)
				time.Sleep(20 * time.Second)
				w.partition(ahead)
				time.Sleep(55 * time.Second)
				if out := w.do(ahead, history.Op{Kind: history.Get, Key: "k"}); out.Value != "v" {
					w.t.Errorf("with its clock right again: %v", out)
				}
			})
		})
	}
}

// restartFollowers restarts all controllers but one, in turn. Each continues the clock of a log from its newest entry.
func (w *world) restartFollowers(leader *machine) {
	for _, m := range w.except(leader) {
		w.restart(m)
		w.await("all are ready", w.allReady)
	}
}

// A leader proposes a write that is lost, by a clock that is ahead of its successor's. Later it leads again.
func TestSimItemsExpireUnderAFormerLeader(t *testing.T) {
	everyLevel(t, orderedLevels, shape{controllers: 3, keyspaces: `"" shards=1`, durable: true}, func(w *world) {
		first := w.holders(w.firstShard())[0]
		time.Sleep(time.Minute)
		w.restartFollowers(first)
		w.partition(first)
		w.do(first, history.Op{Kind: history.Set, Key: "lost", Value: "v"})
		time.Sleep(electionOutage)
		w.say(w.bystander(first), "set k0 0 15 1\r\nv\r\n", "STORED\r\n")
		w.heal()
		time.Sleep(13 * time.Second)
		w.must(w.have(keys("k", 1), "v"))
		time.Sleep(3 * time.Second)
		w.must(w.have(keys("k", 1), ""))
	})
}

// Without writes, too, the next leader knows how much of the delay of a flush has passed.
func TestSimDelayedFlushIsOnTimeInAnIdleCluster(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, durable: true}, func(w *world) {
		all, leader := w.fill(w.n(1), "k", 10, "v"), w.leader(w.machines...)
		w.say(leader, "flush_all 60\r\n", "OK\r\n")
		due := time.Now().Add(time.Minute)
		time.Sleep(30 * time.Second)
		w.restartFollowers(leader)
		w.kill(leader)
		time.Sleep(time.Until(due) - time.Second)
		w.must(w.have(all, "v"))
		time.Sleep(2 * time.Second)
		w.must(w.have(all, ""))
	})
}
