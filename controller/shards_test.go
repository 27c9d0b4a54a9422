package controller

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/enginetest"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simcache"
	"github.com/attunekv/attune/test/simnet"
)

// TestAnyControllerTakesAnyKey: three controllers hold two replicas of each of eight shards, and a
// client notices nothing of it.
func TestAnyControllerTakesAnyKey(t *testing.T) {
	for _, level := range levels(consistency.Linearizable, consistency.Eventual) {
		simnet.Run(t, level.String(), func(t *testing.T) {
			nodes := startThree(t, level, func(_ int, cfg *Config) { cfg.Shards, cfg.Replicas = 8, 2 })
			var clients []*client
			for _, n := range nodes {
				clients = append(clients, dial(t, n))
			}
			const keys = 60
			other := 1 // where a write is seen at once
			if level >= consistency.Causal {
				other = 0
			}
			for i := range keys {
				clients[i%3].ask(fmt.Sprintf("set k%d 7 0 3\r\n%03d\r\n", i, i), "STORED\r\n")
				clients[(i+other)%3].ask(fmt.Sprintf("append k%d 0 0 1\r\n!\r\n", i), "STORED\r\n")
			}
			var get, values strings.Builder
			for i := range keys {
				fmt.Fprintf(&get, " k%d", i)
				fmt.Fprintf(&values, "VALUE k%d 7 4\r\n%03d!\r\n", i, i)
			}
			for i, n := range nodes {
				attunetest.Eventually(t, n.env.Config.Name+" has all", func() bool {
					found := 0
					for key := range keys {
						if string(clients[i].get(fmt.Sprint("k", key))) == fmt.Sprintf("%03d!", key) {
							found++
						}
					}
					return found == keys || level == consistency.Linearizable
				})
				clients[i].ask("get"+get.String()+"\r\n", values.String()+"END\r\n")
			}
			// A pipeline is answered in its order.
			var commands, replies strings.Builder
			for i := range 100 {
				fmt.Fprintf(&commands, "set n%d 0 0 1\r\n%d\r\nincr n%d 2\r\nget n%d\r\ndelete none\r\n", i%20, i%7, i%20, i%20)
				fmt.Fprintf(&replies, "STORED\r\n%d\r\nVALUE n%d 0 1\r\n%d\r\nEND\r\nNOT_FOUND\r\n", i%7+2, i%20, i%7+2)
			}
			clients[1].ask(commands.String(), replies.String())
			held := 0
			for _, n := range nodes {
				for _, sh := range n.shards.Local().Shards {
					held++
					if sh.Replica.Len() == 0 {
						t.Errorf("%s has an empty shard", n.env.Config.Name)
					}
				}
			}
			if held != 16 {
				t.Errorf("%d replicas, want 16", held)
			}
			clients[2].ask("flush_all\r\n", "OK\r\n")
			clients[2].ask("get"+get.String()+"\r\n", "END\r\n")
			if level == consistency.Linearizable { // at sequential, others see it a moment later
				clients[0].ask("get"+get.String()+"\r\n", "END\r\n")
			}
		})
	}
}

// strict is an engine that fails flushes while it is told to.
type strict struct {
	consistency.Engine
	fails *atomic.Bool
}

func (e strict) Write(c *attune.Call) bool {
	if c.Ops[0].Verb == attune.Flush && e.fails.Load() {
		c.Res[0] = attune.Result{Status: attune.Failed, Err: enginetest.ErrMoody}
		return true
	}
	return e.Engine.Write(c)
}

// TestFlushFailsIfAShardDoes, and the others are flushed.
func TestFlushFailsIfAShardDoes(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Linearizable)
		cfg.Shards = 4
		var engines atomic.Int32
		var fails atomic.Bool
		cfg.Hooks.Wrap = func(e consistency.Engine) consistency.Engine {
			if engines.Add(1) == 3 {
				return strict{e, &fails}
			}
			return e
		}
		c := dial(t, start(t, cfg))
		for i := range 100 {
			c.ask(fmt.Sprintf("set k%d 0 0 1\r\n1\r\n", i), "STORED\r\n")
		}
		left := func() (n int) {
			for i := range 100 {
				if c.get(fmt.Sprint("k", i)) != nil {
					n++
				}
			}
			return n
		}
		fails.Store(true)
		c.ask("flush_all\r\nmn\r\n", "SERVER_ERROR not today\r\nMN\r\n")
		if n := left(); n == 0 || n > 50 {
			t.Errorf("%d of 100 items are left, of one shard of four", n)
		}
		fails.Store(false)
		c.ask("flush_all\r\n", "OK\r\n")
		if n := left(); n != 0 {
			t.Errorf("%d items are left", n)
		}
	})
}

// TestTags: keys with the same text in braces are in one shard.
func TestTags(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Linearizable)
		cfg.Shards = 64
		n := start(t, cfg)
		used := make(map[int]int)
		number := func(text string) int {
			return n.gate.Table().Number(&attune.Key{Text: []byte(text)})
		}
		for i := range 64_000 {
			used[number(fmt.Sprint("key", i))]++
			if a, b := number(fmt.Sprintf("{%d}.a", i)), number(fmt.Sprintf("b{%d}", i)); a != b {
				t.Fatalf("tag %d is in shards %d and %d", i, a, b)
			}
		}
		for i := range 64 {
			if got := used[i+1]; got < 800 || got > 1200 {
				t.Errorf("%d keys of 64000 are in shard %d", got, i+1)
			}
		}
	})
}

// TestTheNumberOfShardsStays: with another one, the items on disk would not be found.
func TestTheNumberOfShardsStays(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			was, is int
			want    string
		}{{1, 4, "one shard"}, {4, 1, ""}, {4, 8, ""}, {4, 4, ""}, {1, 1, ""}} {
			cfg := clusterConfig(t, consistency.Linearizable)
			cfg.Shards, cfg.DataDir = c.was, t.TempDir()
			n := start(t, cfg)
			dial(t, n).ask("set k 0 0 1\r\n1\r\n", "STORED\r\n")
			if err := n.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
			cfg.Shards = c.is
			n, err := openAgain(t, cfg)
			if err == nil {
				if got := dial(t, n).get("k"); string(got) != "1" || n.shards.Count() != c.was {
					t.Errorf("with the setting %d: %q from %d shards", c.is, got, n.shards.Count())
				}
				n.Close(t.Context())
			}
			if (c.want == "" && err != nil) || (c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want))) {
				t.Errorf("from %d shards to %d: %v", c.was, c.is, err)
			}
		}
	})
}

// setReplicas returns when each shard has so many replicas, and no others.
func setReplicas(t *testing.T, n *Node, replicas int) {
	t.Helper()
	if err := n.shards.Reshard(t.Context(), 0, replicas); err != nil {
		t.Fatal(err)
	}
	awaitReplicas(t, n, replicas)
}

func awaitReplicas(t *testing.T, n *Node, replicas int) {
	t.Helper()
	attunetest.Eventually(t, fmt.Sprint(replicas, " replicas serve"), func() bool {
		time.Sleep(50 * time.Millisecond)
		d, err := n.shards.Sharding().Placement(t.Context())
		return err == nil && !slices.ContainsFunc(d.Shards, func(sh status.ShardPlacement) bool {
			return len(sh.Replicas) != replicas || slices.ContainsFunc(sh.Replicas, func(r status.Replica) bool { return r.State != status.CopyServing })
		})
	})
}

func (c *client) fillKeys(n int) {
	for i := range n {
		c.ask(fmt.Sprintf("set k%d 0 1000 3\r\n%03d\r\n", i, i), "STORED\r\n")
	}
}

func (c *client) wantKeys(n int) {
	c.t.Helper()
	for i := range n {
		c.ask(fmt.Sprintf("get k%d\r\n", i), fmt.Sprintf("VALUE k%d 0 3\r\n%03d\r\nEND\r\n", i, i))
	}
}

// Shards leave a controller and return to it under another id. Its own memcached loses their records
// meanwhile; one that others use, too, keeps them.
func TestShardsOverMemcached(t *testing.T) {
	const keys = 60
	for level, servers := range map[consistency.Level]int{consistency.Linearizable: 3, consistency.Eventual: 1} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			var all []*simcache.Server
			for range servers {
				all = append(all, simcache.StartFor(t))
			}
			nodes := startThree(t, level, func(i int, cfg *Config) {
				cfg.Shards, cfg.HotCache, cfg.Backend = 3, 0, "memcached://"+all[i%servers].String()
			})
			records := func(want int) {
				t.Helper()
				attunetest.Eventually(t, fmt.Sprint(want, " records"), func() bool {
					sum := 0
					for _, m := range all {
						sum += m.Stats().Items
					}
					return sum == want
				})
			}
			dial(t, nodes[0]).fillKeys(keys)
			records(servers * keys)
			setReplicas(t, nodes[0], 2)
			attunetest.Eventually(t, "a controller has looked whether it shares its servers", func() bool {
				return slices.ContainsFunc(all, func(m *simcache.Server) bool {
					return m.Stats().Deletes > 0 // it deletes its probes afterwards
				})
			})
			records(min(servers, 2) * keys)
			dial(t, nodes[1]).wantKeys(keys)
			setReplicas(t, nodes[0], 3)
			records(servers * keys)
			for _, sh := range nodes[0].gate.Table().Map.Shards {
				if !slices.ContainsFunc(sh.Assignments, func(s placement.Assignment) bool { return s.Incarnation > 3 }) {
					t.Errorf("a replica has returned under its id: %v", sh.Assignments)
				}
			}
			dial(t, nodes[2]).wantKeys(keys)
		})
	}
}

// A replica without its files does not vote under its old id, and is copied anew.
func TestReplicaLosesItsFiles(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Causal} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			nodes := startThree(t, level, func(_ int, cfg *Config) { cfg.Shards, cfg.Backend = 2, "pebble://"+t.TempDir() })
			dial(t, nodes[0]).fillKeys(40)
			files := filepath.Join(nodes[2].env.Config.StateDir(), kvadapter.ShardDir(1))
			if err := errors.Join(nodes[2].Close(t.Context()), nodes[2].storage.Backends[""].Remove(1), os.RemoveAll(files)); err != nil {
				t.Fatal(err)
			}
			nodes[2] = start(t, nodes[2].env.Config)
			awaitReplicas(t, nodes[2], 3)
			if shards := nodes[2].gate.Table().Map.Shards; shards[0].Incarnations != 4 || shards[1].Incarnations != 3 {
				t.Errorf("only the replica without files is to be a new one: %+v", shards)
			}
			dial(t, nodes[2]).wantKeys(40)
		})
	}
}

// A pipeline of 32 commands over all shards is one request to each other controller.
func TestPipelineIsOneRequestPerController(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) { cfg.Shards, cfg.Replicas = 12, 1 })
		dial(t, nodes[0]).fillKeys(100) // all shards serve
		var requests atomic.Int64
		for _, n := range nodes[1:] {
			n.env.Cluster.Load().HandleCall(wire.CallExecute, func(ctx context.Context, from uint64, body []byte) ([]byte, error) {
				requests.Add(1)
				return n.gate.Router().ServeExecute(ctx, from, body)
			})
		}
		var commands strings.Builder
		for i := range shard.BatchSize / 2 {
			fmt.Fprintf(&commands, "ms p%d 1\r\nx\r\nmg k%d\r\n", i, i)
		}
		dial(t, nodes[0]).ask(commands.String(), strings.Repeat("HD\r\n", shard.BatchSize))
		if n := requests.Load(); n != 2 {
			t.Errorf("%d requests", n)
		}
	})
}

// The only replica of a shard over memcached goes when its successor has the values, not just the index.
func TestValuesMoveWithTheirShard(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) {
			cfg.Shards, cfg.Replicas, cfg.Backend = 3, 1, "memcached://"+simcache.StartFor(t).String()
		})
		holder := slices.IndexFunc(nodes, func(n *Node) bool { return n.gate.Table().Route(&attune.Key{Text: []byte("{one}")}) != nil })
		c := dial(t, nodes[holder])
		for i := range 10 {
			c.set(fmt.Sprint("{one}", i), pattern(100, i))
		}
		for range 20 { // recent writes are replicated with their values anyway
			c.set("{one}", make([]byte, 500_000))
		}
		adminAdapter{Node: nodes[holder]}.Leave()
		attunetest.Eventually(t, "it has left", nodes[holder].Left)
		c = dial(t, nodes[(holder+1)%3])
		for i := range 10 {
			if got := c.get(fmt.Sprint("{one}", i)); !bytes.Equal(got, pattern(100, i)) {
				t.Errorf("key %d: %q", i, got)
			}
		}
	})
}

// A controller that has lost its memory is ready when it has its shards again, so that the next one may
// be restarted.
func TestReadyWhenRefilled(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		nodes := startThree(t, consistency.Eventual, func(_ int, cfg *Config) { cfg.Shards = 6 })
		nodes[2].Close(t.Context())
		table := start(t, nodes[2].env.Config).gate.Table()
		if len(slices.Collect(table.Serving())) < table.Map.Held("n3") {
			t.Error("it is ready without its shards")
		}
	})
}
