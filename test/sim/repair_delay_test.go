package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// lose removes one value from the servers of some machines.
func lose(key string, machines ...*machine) []string {
	for _, m := range machines {
		m.servers[0].Lose(key)
	}
	return []string{key}
}

// slowDownThird makes the server of n3 slow, and lets n1 find that out. It returns keys that all servers have.
func (w *world) slowDownThird() []string {
	all := w.fill(w.n(1), "k", 30, "v")
	w.n(3).servers[0].SetLag(100 * time.Millisecond)
	for _, key := range all[:2] {
		w.readsWithin(time.Second, w.n(1), lose(key, w.machines...), history.Miss)
	}
	return all[2:]
}

func TestSimRepairDoesNotWaitAgainForASlowServer(t *testing.T) {
	everyLevel(t, outerLevels, coldTrio, func(w *world) {
		for _, key := range w.slowDownThird() {
			w.readsWithin(90*time.Millisecond, w.n(1), lose(key, w.machines...), history.Miss)
			time.Sleep(time.Second)
		}
	})
}

func TestSimRepairWaitsOnceASlowServerHasAValue(t *testing.T) {
	everyLevel(t, outerLevels, coldTrio, func(w *world) {
		kept := w.slowDownThird()
		w.doAll(w.n(1), history.Get, lose(kept[0], w.n(1), w.n(2)), "")
		time.Sleep(300 * time.Millisecond)
		for _, key := range kept[1:] {
			w.readsWithin(time.Second, w.n(1), lose(key, w.n(1), w.n(2)), history.Hit)
		}
	})
}

func TestSimRepairFetchesForAPipelineOfWritesAtOnce(t *testing.T) {
	for name, c := range map[string]struct{ command, response string }{
		"gat":    {"gat 100 KEY\r\n", "VALUE KEY 0 1\r\n1\r\nEND\r\n"},
		"incr":   {"incr KEY 1\r\n", "2\r\n"},
		"append": {"append KEY 0 0 1\r\n1\r\n", "STORED\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels, coldTrio, func(w *world) {
				var commands, responses strings.Builder
				for _, key := range w.fill(w.n(1), "k", 30, "1") {
					fmt.Fprint(&commands, strings.ReplaceAll(c.command, "KEY", key))
					fmt.Fprint(&responses, strings.ReplaceAll(c.response, "KEY", key))
				}
				for _, m := range w.machines {
					m.servers[0].SetLag(20 * time.Millisecond)
				}
				loseValues(w.named(w.stats(w.n(1))["leader"]))
				began := time.Now()
				w.say(w.n(1), commands.String(), responses.String())
				if took := time.Since(began); took > 200*time.Millisecond {
					w.t.Errorf("the pipeline took %v", took)
				}
			})
		})
	}
}

// Peers on busy machines are silent for a moment. A read with a long op-timeout waits for them, instead of missing.
func TestSimRepairWaitsForStalledPeers(t *testing.T) {
	s := coldTrio
	s.tune = func(c *controller.Config) { c.HotCache, c.OpTimeout = 0, 20*time.Second }
	everyLevel(t, outerLevels, s, func(w *world) {
		lost := lose(w.fill(w.n(1), "k", 1, "v")[0], w.n(1))
		w.partition(w.n(1))
		time.AfterFunc(800*time.Millisecond, w.heal)
		w.readsWithin(2*time.Second, w.n(1), lost, history.Hit)
	})
}
