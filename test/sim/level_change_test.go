package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
)

const levelCommand = "attune keyspace set '' level="

// An operator first edits the file, and then follows the advice and the steps of docs/topics/levels.md.
func TestSimLevelChangesWithoutLoss(t *testing.T) {
	for _, c := range []struct {
		from, to consistency.Level
		shards   int
	}{{eventual, linearizable, 0}, {linearizable, eventual, 0}, {eventual, causal, 0}, {eventual, linearizable, 2}} {
		t.Run(fmt.Sprint(c.to, ",shards=", c.shards), func(t *testing.T) {
			bothStorages(t, []consistency.Level{c.from}, shape{controllers: 3, shards: c.shards}, func(w *world) {
				items, edited := w.fill(w.n(1), "k", 200, "v"), w.n(3)
				w.level = c.to
				w.restart(edited)
				time.Sleep(20 * time.Second)
				if exited, err := edited.exited(); !exited {
					w.requireText(w.n(1), "/api/health", levelCommand)
					if !w.durable {
						w.requireText(edited, "/readyz", levelCommand)
					}
				} else if !strings.Contains(fmt.Sprint(err), levelCommand) {
					w.t.Errorf("the refusal lacks the command: %v", err)
				}

				w.level = c.from
				_ = w.stop(edited) // it may have been refused
				w.start(edited)
				w.awaitHealthy()
				w.awaitProblems("")
				if c.shards == 0 { // the command begins with that
					w.must(w.reshard(w.n(1), 1, 3))
					w.must(w.awaitResharding(w.n(1)))
				}
				w.must(w.setKeyspace(w.n(1), "", "level="+c.to.String()))
				w.level = c.to
				for _, m := range w.machines {
					w.restart(m)
					w.awaitHealthy()
					if level := w.stats(m)["level"]; level != c.to.String() {
						w.t.Errorf("%v serves %s", m, level)
					}
				}
				w.must(w.have(items, "v"))
			})
		})
	}
}

func TestSimShardsInTheFileNameTheirCommand(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3}, func(w *world) {
		w.shards = 4
		w.restart(w.n(3))
		time.Sleep(20 * time.Second)
		w.requireText(w.n(3), "/readyz", "attune shards")
		w.requireText(w.n(1), "/api/health", "attune shards")
	})
}
