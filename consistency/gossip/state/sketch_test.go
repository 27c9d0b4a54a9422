package state

import (
	"fmt"
	"slices"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/hlc"
)

func TestFlushRebuildsTheSketchInSlices(t *testing.T) {
	const items = 8 * RescanSlice
	s, version := newState(t, false), hlc.VersionAt(wall)
	set := func(key int) {
		version++
		c := attune.Change{Key: s.key(fmt.Sprint(key)), Item: attune.Item{Value: []byte{}}, Prior: attune.AnyVersion}
		c.Stamp(version)
		if applied, err := s.Publish(&c, 0); !applied {
			t.Fatalf("key %d is not set: %v", key, err)
		}
	}
	for key := range items {
		set(key)
	}
	s.RaiseFloor(version - items/2)
	s.RaiseFloor(version - items/4) // interrupts the first rebuilding
	steps := 0
	for ; s.Rescanning(); steps++ {
		if s.Cell() == s.sketch.Total() {
			t.Error("an incomplete sketch is reported as if it were complete")
		}
		for key := steps; key < 2*items; key += 100 {
			set(key)
		}
		s.ContinueRescan()
	}
	cells := slices.Clone(s.Cells())
	s.Rescan()
	if equal := slices.Equal(cells, s.Cells()); steps < 6 || !equal {
		t.Errorf("after %d steps, the sketch equals a new one: %v", steps, equal)
	}
}
