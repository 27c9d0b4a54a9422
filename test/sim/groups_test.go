package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// groups returns the different sets of holders, or an error while a shard lacks a copy or has one too many.
func (w *world) groups() (sets []string, err error) {
	p, err := w.placement(w.n(1))
	for _, sh := range p.Shards {
		if sh.Copies != sh.Wanted || len(sh.Replicas) != sh.Wanted {
			return nil, fmt.Errorf("a shard is moving: %+v", sh)
		}
		sets = append(sets, fmt.Sprint(slices.Sorted(slices.Values(addrsOf(w.holders(sh)...)))))
	}
	slices.Sort(sets)
	return slices.Compact(sets), err
}

// The controllers join so far apart that the first ones get scattered replicas.
func TestSimGrownClusterFormsClosedGroups(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 6, replaceAfter: 5 * time.Second}, func(w *world) {
		items := w.fill(w.n(1), "item", 100, "v")
		for range 3 {
			w.startNew()
			time.Sleep(20 * time.Second)
		}
		w.await("there are two groups", func() error {
			sets, err := w.groups()
			if err == nil && len(sets) != 2 {
				return fmt.Errorf("the groups are %v", sets)
			}
			return err
		})
		w.awaitHealthy()
		w.must(w.have(items, "v"))
	})
}
