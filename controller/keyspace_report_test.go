package controller

import (
	"fmt"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/test/simnet"
)

// A migration reports how many items its source has, and how many of them stay there.
func TestMigrationReportsItsTotal(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes, reported := make(chan *Node, 1), make(chan status.KeyspaceChange, 1)
		cfg := clusterConfig(t, consistency.Eventual)
		cfg.Shards, cfg.Admin = 2, "127.0.0.1:0"
		cfg.Hooks.AfterStep = func(_ config.Change, step int) {
			if step != stepCopy {
				return
			}
			placement, err := (<-nodes).shards.Sharding().Placement(t.Context())
			if err != nil {
				t.Error(err)
				return
			}
			reported <- placement.Keyspaces.Last
		}
		n := start(t, cfg)
		nodes <- n
		c := dial(t, n)
		for i := range 10 {
			c.set(fmt.Sprint([]string{"a:", "b:", "c:"}[i%3], i), []byte("v"))
		}
		change(t, n, "a:", "level=linearizable")
		if len(reported) == 0 {
			t.Fatal("no progress was reported")
		}
		if got := <-reported; got.Items != 10 || got.Copied != 4 || got.Skipped != 6 {
			t.Errorf("%+v, want 4 of 10 items copied, and 6 skipped", got)
		}
	})
}
