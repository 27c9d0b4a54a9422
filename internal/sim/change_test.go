package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
)

// The steps of the coordinator of a resharding, and of each controller in a migration.
const (
	reshardSteps   = 8
	reshardHolds   = 3 // after this step, commands are held
	migrationSteps = 7
)

// Without data-dir, the coordinator dies while commands are held, and the rest is no majority.
func TestSimReshardingWithoutItsCoordinator(t *testing.T) {
	stuck := func(w *world) (old []string) {
		old = w.fill(w.n(1), "old", 20, "old")
		held := w.atStep(controller.Resharding, reshardHolds)
		w.must(w.reshard(w.n(1), 4, 2))
		w.kill(<-held)
		time.Sleep(10 * time.Second)
		if failed, err := w.probe(w.n(2)); failed > 0 && w.ready(w.n(2)) == nil {
			w.t.Errorf("n2 is ready, and commands fail: %v", err)
		}
		return old
	}
	t.Run("it restarts", func(t *testing.T) {
		everyLevel(t, gossipLevels, shape{controllers: 2}, func(w *world) {
			old := stuck(w)
			w.start(w.n(1))
			w.awaitHealthy()
			w.must(w.have(old, "old"))
		})
	})
	t.Run("an operator declares it lost", func(t *testing.T) {
		everyLevel(t, outerLevels, shape{controllers: 2}, func(w *world) {
			old := stuck(w)
			_, err := w.recover(w.n(2))
			w.must(err)
			w.awaitHealthy()
			w.must(w.have(old, "old"))
		})
	})
}

// The founder of a cluster loses its data when there are two voters of three.
func TestSimFounderDiesDuringBootstrap(t *testing.T) {
	simulateStart(t, shape{level: linearizable, controllers: 3}, func(w *world) {
		w.start(w.machines...)
		for w.journal.author("founded a new cluster") == nil {
			time.Sleep(time.Millisecond)
		}
		founder := w.journal.author("founded a new cluster")
		late := w.bystander(founder)
		w.kill(late)
		w.await("there are two voters", func() error {
			if err := w.ready(w.bystander(founder, late)); err == nil || !strings.Contains(err.Error(), "2 of 3") {
				return fmt.Errorf("readiness: %v", err)
			}
			return nil
		})
		w.kill(founder)
		w.start(founder, late)
		w.awaitHealthy()
	})
}
