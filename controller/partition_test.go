package controller

import (
	"testing"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/test/simnet"
)

// cutOffThird separates n3 from the others, and waits until all have noticed it.
func cutOffThird(t *testing.T, nodes []*Node) {
	inject(t, nodes[2], cluster.Fault{Kind: cluster.FaultPartition, Peers: []string{"n1", "n2"}})
	time.Sleep(15 * time.Second)
}

func TestDemandsAndLeasesDoNotFallBack(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) { cfg.Reads.Fallback = keyspace.Local })
		c := dial(t, nodes[2])
		c.answers("ms k 1\r\n1", "HD")
		c.answers("mg k", "HD")
		cutOffThird(t, nodes)
		newer := dial(t, nodes[0]).answers("ms k 1 c\r\n2", "HD c")[len("HD c"):]
		c.ask("mg k v\r\n", "VA 1\r\n1\r\n")
		for _, demand := range []string{"read=linearizable", "max-staleness=1s", "after=" + newer} {
			c.answers("mg k P"+demand, "SERVER_ERROR no quorum")
		}
		c.answers("mg absent N30", "EN")
	})
}

func TestEachStrongerLevelNeedsAllReplicas(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Eventual)
		c := dial(t, nodes[0])
		c.answers("ms k 1\r\n1", "HD")
		cutOffThird(t, nodes)
		c.answers("mg k Pread=eventual", "HD")
		for _, level := range []string{"causal", "sequential", "linearizable"} {
			c.answers("mg k Pread="+level, "SERVER_ERROR no quorum")
		}
	})
}

func TestStrongerReadCountsMembersThatWereNotMet(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) { cfg.DataDir = t.TempDir() })
		dial(t, nodes[2]).answers("ms k 1\r\n1", "HD")
		cutOffThird(t, nodes)
		closeAll(nodes[:2]...)
		closeAll(nodes[2])
		c := dial(t, start(t, *nodes[2].env.InUse()))
		c.answers("mg k", "HD")
		c.answers("mg k Pread=linearizable", "SERVER_ERROR no quorum")
	})
}

func TestWriteAcksAreNotLoweredWhenPeersFail(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) { cfg.WriteAcks = 2 })
		cutOffThird(t, nodes)
		dial(t, nodes[0]).answers("ms k 1\r\n1", "HD")
		c := dial(t, nodes[2])
		c.answers("ms k 1\r\n2", "see write-acks")
		c.ask("mg k v\r\n", "VA 1\r\n2\r\n")
	})
}

func TestFallbackIsReloadedDuringAnOutage(t *testing.T) {
	for name, shards := range map[string]int{"one shard": 1, "two shards": 2} {
		simnet.Run(t, name, func(t *testing.T) {
			nodes := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) { cfg.Shards = shards })
			c := dial(t, nodes[2])
			c.answers("ms k 1\r\n1", "HD")
			c.answers("mg k", "HD")
			cutOffThird(t, nodes)
			c.send("mg k\r\n")
			c.end() // a controller that can serve nothing dismisses its clients
			next := *nodes[2].env.InUse()
			next.Reads.Fallback = keyspace.Stale
			if err := nodes[2].Reconfigure(next); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second) // shards take over the setting in the background
			dial(t, nodes[2]).answers("mg k", "HD X")
		})
	}
}

func TestRequestOverridesItsPort(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) {
			cfg.Listen = append(cfg.Listen, "127.0.0.1:0?read=linearizable")
		})
		c := dialAddr(t, nodes[0].Addrs()[1])
		c.answers("ms k 1\r\n1", "HD")
		cutOffThird(t, nodes)
		c.answers("mg k Pread=eventual", "HD")
		c.answers("mg k", "SERVER_ERROR no quorum")
		c.answers("mg k Page", "SERVER_ERROR no quorum")
	})
}
