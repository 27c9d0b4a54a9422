package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/replica/policy"
)

// lossReports returns how often the running controllers have reported a cause, by their metrics.
func (w *world) lossReports(cause loss.Cause) int {
	return w.total("attune_data_loss_events_total", string(cause))
}

// Each way to lose a write shows in the log, and in the metric.
func TestSimLossesAreReported(t *testing.T) {
	overflow := func(w *world, at *machine) {
		w.partition(w.n(3))
		for batch := 0; w.journal.count("too many tombstones") == 0 && batch < 3000; batch++ {
			w.bury(at, fmt.Sprint(batch, "-"), 100)
			time.Sleep(5 * time.Millisecond)
		}
	}
	small := shape{level: eventual, controllers: 3, tune: smallCache(policy.LRU)}
	for _, c := range []struct {
		cause   loss.Cause
		message string
		shape   shape
		fault   func(w *world)
	}{
		{loss.Unreplicated, "gone without a handover", small, func(w *world) { w.kill(w.n(3)) }},
		{loss.Unreplicated, "gone without a handover", shape{level: causal, controllers: 3, shards: 2, durable: true}, func(w *world) {
			w.kill(w.n(3))
			w.wipe(w.n(3))
			w.start(w.n(3))
		}},
		{loss.Expelled, "its absence has left too many tombstones", small, func(w *world) { overflow(w, w.n(1)) }},
		{loss.Expelled, "longer than tombstone-max-age", shape{level: causal, controllers: 3, tombstoneMaxAge: time.Minute}, func(w *world) {
			w.partition(w.n(3))
			w.bury(w.n(1), "k", 20)
		}},
		{loss.Tombstones, "no majority", small, func(w *world) { overflow(w, w.n(3)) }},
		{loss.Backend, "no backend has their values", trio(), func(w *world) {
			for _, s := range w.allServers {
				s.Flush()
			}
		}},
		{loss.Replicas, "all replicas of a shard are lost", shape{controllers: 3, shards: 3, replicas: 1}, func(w *world) {
			w.kill(w.n(3))
			w.start(w.n(3))
		}},
		{loss.Recover, "FORCED", shape{controllers: 3}, func(w *world) {
			w.kill(w.n(2), w.n(3))
			time.Sleep(settling)
			_, err := w.recover(w.n(1))
			w.must(err)
		}},
	} {
		t.Run(string(c.cause), func(t *testing.T) {
			simulate(t, c.shape, func(w *world) {
				w.restart(w.n(2))
				w.awaitHealthy()
				time.Sleep(collecting) // it gets its shards back
				if n := w.lossReports(c.cause); n != 0 {
					w.t.Errorf("%d reports after an orderly restart", n)
				}
				c.fault(w)
				time.Sleep(collecting)
				if reports, lines := w.lossReports(c.cause), w.journal.count(c.message); reports == 0 || lines == 0 {
					w.t.Errorf("the metric counts %d reports, and %d lines say %q", reports, lines, c.message)
				}
			})
		})
	}
}
