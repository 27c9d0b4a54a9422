package controller

import (
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// reshard has n coordinate an attempt, and returns why it failed, or "".
func reshard(t *testing.T, n *Node, shards, replicas int) string {
	t.Helper()
	if err := n.shards.Reshard(t.Context(), shards, replicas); err != nil {
		return err.Error()
	}
	attunetest.Eventually(t, "it ends", func() bool { return n.shards.Resharding().Ended })
	return n.shards.Resharding().Error
}

// The memory of the former shard is freed.
func TestReshardFreesTheOldShard(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Sequential, consistency.Causal} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			n := start(t, clusterConfig(t, level))
			old := weak.Make(n.gate.Table().Root.Replica)
			if why := reshard(t, n, 4, 1); why != "" {
				t.Fatal(why)
			}
			time.Sleep(10 * time.Second)
			runtime.GC()
			runtime.GC() // a sync.Pool keeps its content for one more cycle
			if old.Value() != nil {
				t.Errorf("at %v its replica is still referenced", level)
			}
		})
	}
}
