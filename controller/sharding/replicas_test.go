package sharding

import (
	"testing"
	"time"

	"github.com/attunekv/attune/consistency/placement"
)

// A replica that could not be opened may have records from an earlier run. A sweep is due once its shard has moved
// away, but not before each further attempt to open it.
func TestSweepAfterAReplicaThatDidNotOpen(t *testing.T) {
	own := placement.Assignment{ID: 1, Incarnation: 1}
	renewed := placement.Assignment{ID: 1, Incarnation: 2}
	moved := placement.Assignment{ID: 2, Incarnation: 2}
	failed := &localReplica{number: 1, assignment: own, condition: unopened, failed: time.Now().Add(-2 * reopenAfter)}
	lost := &localReplica{number: 1, assignment: own, condition: missing}
	for name, c := range map[string]struct {
		replica  *localReplica
		assigned placement.Assignment
		due      bool
	}{
		"failed, and is tried again": {failed, own, false},
		"failed, and has moved":      {failed, moved, true},
		"lost, and is copied anew":   {lost, renewed, false},
		"lost, and has moved":        {lost, moved, true},
	} {
		mgr := &Manager{id: own.ID, replicas: map[int]*localReplica{1: c.replica}}
		mgr.sweeper.done.Store(true)
		shardMap := &placement.Map{Shards: []placement.Shard{{Assignments: []placement.Assignment{c.assigned}}}}
		mgr.reconcileShard(1, shardMap, true)
		if due := !mgr.sweeper.done.Load(); due != c.due {
			t.Errorf("%s: a sweep is due: %v, want %v", name, due, c.due)
		}
	}
}
