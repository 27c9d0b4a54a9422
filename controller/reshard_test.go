package controller

import (
	"net/netip"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/internal/tests/simnet"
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

// The memory of the former shard is freed. In simulated time, a busy machine cannot make the attempt fail.
func TestReshardFreesTheOldShard(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Sequential, consistency.Causal} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))) // past the epoch of index entries
			host := simnet.New(0).Server(netip.MustParseAddr("127.9.0.1"))
			t.Cleanup(func() {
				host.Kill()
				time.Sleep(time.Minute) // for the timers of memberlist
			})
			cfg := testConfig()
			cfg.Level, cfg.Hooks.Net = level, host
			cfg.Listen, cfg.Peer, cfg.Gossip = []string{"127.9.0.1:8000"}, "127.9.0.1:7400", "127.9.0.1:7946"
			cfg.Join = []string{cfg.Gossip}
			n := start(t, cfg)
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
