package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
)

// A restarted controller learns from the survivor that the cluster has shards, which no setting says. The survivor cannot
// admit it, and then crashes too. If a controller returns at once, it answers the probes of gossip, and its former instance
// seems alive.
func TestSimShardsOfALostClusterAreForgotten(t *testing.T) {
	inParallel(t)
	for name, s := range map[string]shape{
		"linearizable":  {level: linearizable},
		"eventual":      {level: eventual},
		"default level": {tune: func(c *controller.Config) { c.UseDefaultLevel() }},
	} {
		for _, c := range []struct {
			first     int           // the controller that restarts first
			gap, down time.Duration // until the last crash, and from each crash to its restart
		}{
			{1, 20 * time.Millisecond, 0}, {2, 300 * time.Millisecond, 10 * time.Second}, {1, 3 * time.Second, time.Second}, {2, 20 * time.Second, 0},
		} {
			t.Run(fmt.Sprintf("%s/n%d, %v, %v", name, c.first, c.gap, c.down), func(t *testing.T) {
				s := s
				s.controllers, s.seed = 3, setting(t, "ATTUNE_SIM_FIRST", 0)
				simulate(t, s, func(w *world) {
					w.must(w.reshard(w.n(1), 1, 3))
					w.must(w.awaitResharding(w.n(1)))
					w.awaitHealthy()
					w.must(w.setKeyspace(w.n(1), "lock:", "level=linearizable"))
					w.awaitHealthy()

					w.kill(w.n(1), w.n(2))
					time.Sleep(c.down)
					w.start(w.n(c.first))
					time.Sleep(c.gap)
					w.kill(w.n(3))
					time.Sleep(c.down)
					w.start(w.except(w.n(c.first))...)
					w.servesAgain(healsWithin)
					if w.journal.count("only one has shards") > 0 {
						w.t.Error("a controller has blamed the settings")
					}
				})
			})
		}
	}
}
