package sharding

import (
	"testing"

	"github.com/attunekv/attune/consistency/placement"
)

// Between two attempts to open a replica, Manager.replicas lacks it.
func TestSweepSparesAShardThatTheMapLists(t *testing.T) {
	own, other := []placement.Assignment{{ID: 1}}, []placement.Assignment{{ID: 2}}
	for name, c := range map[string]struct {
		shards []placement.Shard
		left   bool
	}{
		"assigned":       {[]placement.Shard{{Assignments: own}}, false},
		"outgoing":       {[]placement.Shard{{Assignments: other, Outgoing: own}}, false},
		"moved":          {[]placement.Shard{{Assignments: other}}, true},
		"beyond the map": {nil, true},
	} {
		mgr := &Manager{id: 1}
		mgr.sweeper.done.Store(true)
		left := mgr.hasLeftLocked(1, &placement.Map{Shards: c.shards})
		if done := mgr.sweeper.done.Load(); left != c.left || done != c.left {
			t.Errorf("%s: it has left: %v, and the sweep is done: %v; want %v for both", name, left, done, c.left)
		}
	}
}
