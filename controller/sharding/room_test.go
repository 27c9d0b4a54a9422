package sharding

import (
	"testing"

	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/internal/report/status"
)

// A controller with four shards takes a fifth only if that evicts nothing.
func TestExchangeNeedsSpareRoom(t *testing.T) {
	cs := []placement.Controller{{Name: "a", ID: 1, AcceptsReplicas: true}, {Name: "b", ID: 2, AcceptsReplicas: true}}
	m := placement.New(keyspace.Table{}.Complete("linearizable", 8), 1, false, cs, 0)
	for full, want := range map[int64]bool{0: true, 70: true, 80: false, 100: false} {
		reports := map[uint64]status.Report{1: {Replicas: map[int]status.ReplicaReport{}}, 2: {Replicas: map[int]status.ReplicaReport{}}}
		for i, sh := range m.Shards {
			reports[sh.Assignments[0].ID].Replicas[i+1] = status.ReplicaReport{State: placement.Serving, Items: 1, Bytes: 1000, Full: full}
		}
		if got := hasSpare(1, m, m.ShardsOn("b")[0], reports); got != want {
			t.Errorf("at %d %%, there is spare room: %v", full, got)
		}
	}
}
