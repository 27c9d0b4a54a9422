package sim

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/ordered"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// Restarts without data-dir that cost the map its quorum during a piece.

// Two of three controllers restart after a step. The cluster needs no operator, and completes the change.
func TestSimPiecesGoOnAfterTwoCrashes(t *testing.T) {
	inParallel(t)
	for step := range migrationSteps {
		t.Run(fmt.Sprint("step ", step), func(t *testing.T) {
			s := inPieces(shape{level: orderedLevels[step%2], controllers: 3, shards: 2, keyspaces: "e: level=eventual", seed: setting(t, "ATTUNE_SIM_FIRST", 0)})
			simulate(t, s, func(w *world) {
				check, deleted := w.storeAndDelete("e:"), w.fill(w.n(1), "deleted", 300, "v")
				reached := w.atPiece(smallPieces, step)
				w.beginDividing(3)
				w.crashAndStart(time.Second, w.except(w.awaitStep(reached))...)
				began := time.Now()
				w.await("items are deleted", func() error { return history.DeleteAll(w.target(w.n(1)), deleted) })
				if took := time.Since(began); took > healsWithin {
					w.t.Errorf("the cluster serves only after %v", took)
				}
				kept := w.fill(w.n(1), "kept", 100, "v")
				w.awaitDivided(4)
				check()
				w.must(w.have(kept, "v"))
				w.must(w.have(deleted, ""))
			})
		})
	}
}

// watchedEngine calls a function before each write.
type watchedEngine struct {
	*ordered.Engine
	before func(*attune.Op)
}

func (e watchedEngine) Write(c *attune.Call) bool {
	e.before(&c.Ops[0])
	return e.Engine.Write(c)
}

// One controller misses the cutover of a piece, and clients delete its keys at the other two, which then restart. The map of the
// survivor would send these keys to its former shard, which still has them.
func TestSimLostCutoverRevivesNoKey(t *testing.T) {
	var beforeMap atomic.Pointer[func(leader string, m *placement.Map)]
	watchMap := func(c *controller.Config) {
		c.Hooks.Wrap = func(e consistency.Engine) consistency.Engine {
			return watchedEngine{e.(*ordered.Engine), func(op *attune.Op) {
				if fn := beforeMap.Load(); fn != nil && string(op.Key.Text) == mapKey {
					m, _ := placement.Decode(op.Value, "")
					(*fn)(c.Name, m)
				}
			}}
		}
	}
	simulate(t, inPieces(shape{level: linearizable, controllers: 3, shards: 3, replicas: 1, tune: watchMap}), func(w *world) {
		all, cutOff := w.fill(w.n(1), "k", 900, "v"), make(chan *machine, 1)
		beforeMap.Store(new(func(leader string, m *placement.Map) {
			if m.Migration == nil && m.Moved() > placement.Slots/4 {
				beforeMap.Store(nil)
				w.partition(w.bystander(w.named(leader)))
				cutOff <- w.bystander(w.named(leader))
			}
		}))
		w.beginDividing(6)
		survivor := w.awaitStep(cutOff)
		time.Sleep(100 * time.Millisecond)
		deleted := having(history.Deleted, w.doAll(w.bystander(survivor), history.Delete, all, ""))
		w.resetConnections(survivor)
		w.crashAndStart(time.Second, w.except(survivor)...)
		w.heal()
		time.Sleep(2 * healsWithin)
		if revived := having(history.Hit, w.doAll(survivor, history.Get, deleted, "")); len(revived) > 0 || len(deleted) < len(all)/2 {
			w.t.Errorf("%d of %d deleted keys are back", len(revived), len(deleted))
		}
		_, err := w.recover(survivor)
		w.must(err)
		w.awaitDivided(6)
	})
}
