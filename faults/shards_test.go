package faults

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/internal/attunetest"
	"github.com/attunekv/attune/internal/history"
	"github.com/attunekv/attune/internal/testbed"
)

// sharded are the arguments of a cluster with several shards.
func sharded(shards, replicas int, more ...string) []string {
	return append([]string{"--shards", fmt.Sprint(shards), "--replicas", fmt.Sprint(replicas)}, more...)
}

// tagged has the keys of a workload in groups, each of which is in one shard and judged by itself.
func tagged(w history.Workload) history.Workload {
	w.Tags = 4
	return w
}

// attune runs a command of an operator at a controller, and returns what it prints.
func (s *stage) attune(n *attunetest.Controller, args ...string) (string, error) {
	out, err := exec.CommandContext(s.t.Context(), attunetest.Binary(s.t), append(args, "--admin", n.Admin)...).CombinedOutput()
	return string(out), err
}

// placed waits until all shards, as n reports them, meet a condition.
func (s *stage) placed(n *attunetest.Controller, what string, cond func(*admin.ShardPlacement) bool) (d admin.Placement) {
	s.t.Helper()
	for began := time.Now(); time.Since(began) < 2*attunetest.Patience; time.Sleep(testbed.Backoff(began)) {
		if d = placementAt(n); len(d.Shards) > 0 && !slices.ContainsFunc(d.Shards, func(sh admin.ShardPlacement) bool { return !cond(&sh) }) {
			return d
		}
	}
	s.t.Fatalf("not in time: %s: %+v", what, d.Shards)
	return d
}

// placementAt is empty if n does not tell.
func placementAt(n *attunetest.Controller) (d admin.Placement) {
	if resp, err := http.Get("http://" + n.Admin + "/shards"); err == nil {
		defer resp.Body.Close()
		_ = json.NewDecoder(resp.Body).Decode(&d)
	}
	return d
}

// replicated waits until each shard has so many replicas, which all serve.
func (s *stage) replicated(n *attunetest.Controller, replicas int) admin.Placement {
	s.t.Helper()
	return s.placed(n, fmt.Sprint(replicas, " replicas serve"), func(sh *admin.ShardPlacement) bool {
		return len(sh.Replicas) == replicas && !slices.ContainsFunc(sh.Replicas, func(r admin.Replica) bool { return r.State != admin.Serving })
	})
}

// A running cluster gets shards, and its clients notice nothing. Then a controller returns with the
// command line that it had.
func TestReshardUnderLoad(t *testing.T) {
	beside(t)
	backends := []string{"memcached", "pebble", "embedded", "valkey"}
	for i, level := range []string{linearizable, eventual, sequential, causal}[:pick(2, 4)] {
		for _, backend := range pick(backends[i:i+1], backends) {
			t.Run(level+"/"+backend, func(t *testing.T) {
				s, _ := run(t, scenario{
					ClusterOptions: attunetest.ClusterOptions{Level: level, Memcached: backend == "memcached", Pebble: backend == "pebble", Valkey: backend == "valkey"},
					workload:       tagged(history.Mixed), keeps: 100, unfailing: true, outage: time.Second * slack,
					faults: func(s *stage) { s.reshard(s.Nodes[1], 4, 2) },
				})
				s.replicated(s.Nodes[0], 2)
				if n := s.Nodes[2]; n.Restart() {
					s.replicated(n, 2)
					s.reads(n, s.values)
				}
			})
		}
	}
}

// reshard is `attune shards`, again if the attempt is given up, as on a machine that is too busy.
func (s *stage) reshard(n *attunetest.Controller, shards, replicas int) {
	s.t.Helper()
	attunetest.Eventually(s.t, "the cluster is resharded", func() bool {
		out, err := s.attune(n, "shards", fmt.Sprint(shards), "--replicas", fmt.Sprint(replicas))
		s.t.Log(strings.TrimSpace(out))
		return err == nil
	})
}

// A cluster of the newest release is upgraded and resharded. That release then neither opens its data
// directories nor joins it.
func TestShardsRejectTheRelease(t *testing.T) {
	beside(t)
	released := attunetest.Released(t)
	levels(t, func(t *testing.T, level string) {
		s := start(t, attunetest.ClusterOptions{Binary: released, Level: level, Durable: true})
		values := s.fill(s.Nodes[0], "old", 50)
		for i, n := range s.Nodes {
			n.Stop()
			n.Binary = attunetest.Binary(t)
			n.Start()
			s.WaitReady(n)
			if i > 0 {
				continue
			}
			if out, err := s.attune(n, "shards", "4"); err == nil || !strings.Contains(out, "release that has shards") {
				t.Errorf("with two old controllers: %v: %s", err, out)
			}
		}
		s.reshard(s.Nodes[0], 4, 2)
		n := s.Nodes[2]
		s.reads(n, values)
		n.Stop()
		for want, args := range map[string][]string{"written by another version": {"--data-dir", filepath.Join(s.Dir(), n.Name)}, "sharded cluster": nil} {
			log, err := os.Create(filepath.Join(t.TempDir(), "log"))
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			cmd := exec.CommandContext(ctx, released, append([]string{"serve", "--name", n.Name, "--consistency", level, "--expect", "3",
				"--listen", n.Listen, "--admin", n.Admin, "--peer", n.Peer, "--gossip", n.Gossip, "--join", s.Nodes[0].Gossip}, args...)...)
			cmd.Stdout, cmd.Stderr = log, log
			if err := errors.Join(cmd.Start(), log.Close()); err != nil {
				t.Fatal(err)
			}
			attunetest.Eventually(t, "the release says "+want, func() bool {
				said, _ := os.ReadFile(log.Name())
				return strings.Contains(string(said), want)
			})
			cancel()
			_ = cmd.Wait() // it has failed, or was killed
		}
		if n.Start(); s.WaitReady(n) {
			s.replicated(n, 2)
			s.reads(n, values)
		}
	}, linearizable, eventual)
}

// A controller leaves for good, and its replicas move, also one that leads its shard; then it gets them
// back. Clients of the other controllers see no failure, and no write takes a second.
func TestShardsMoveUnderLoad(t *testing.T) {
	onlyLong(t) // TestShardsMove of package controller shows it in the short one, without the limit of time
	levels(t, func(t *testing.T, level string) {
		_, h := run(t, scenario{
			ClusterOptions: attunetest.ClusterOptions{Level: level, Nodes: 4, Args: sharded(4, 3, "--replace-after", "4s", "--after-leave", "wait")},
			workload:       tagged(history.Registers), idle: 1, keeps: 100, unfailing: true,
			faults: func(s *stage) {
				n, leaver := s.Nodes[0], s.Nodes[3]
				attunetest.Eventually(t, leaver.Name+" leads a shard, if shards have leaders", func() bool {
					leads := func(sh admin.ShardPlacement) bool { return sh.Leader == leaver.Name }
					return slices.ContainsFunc(s.replicated(n, 3).Shards, leads) || history.Leaderless(level)
				})
				if out, err := s.attune(leaver, "leave"); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
				s.hasReplicas(n, leaver, 0)
				leaver.Stop()
				leaver.Start()
				s.hasReplicas(n, leaver, 3)
			},
		})
		var longest time.Duration
		for _, e := range h {
			if e.Op.Kind == history.Set && e.Return != history.Forever {
				longest = max(longest, time.Duration(e.Return-e.Call))
			}
		}
		if t.Log("the longest write took ", longest); longest > time.Second*slack {
			slow(t, "that is more than %v", time.Second*slack)
		}
	}, linearizable, sequential, causal, eventual)
}

// hasReplicas waits until n reports that each shard has three replicas, and a controller so many of them.
func (s *stage) hasReplicas(n, holder *attunetest.Controller, want int) {
	s.t.Helper()
	attunetest.Eventually(s.t, fmt.Sprint(holder.Name, " has ", want, " replicas"), func() bool {
		has := 0
		for _, c := range s.replicated(n, 3).Controllers {
			if c.Controller == holder.Name {
				has = c.Replicas
			}
		}
		return has == want
	})
}

// While replicas are added and dropped, a controller that gets one, gives one up or leads is killed,
// paused or cut off.
func TestFaultsDuringMoves(t *testing.T) {
	beside(t)
	faults := []func(s *stage, n *attunetest.Controller){
		func(s *stage, n *attunetest.Controller) { s.kill(n); n.Start() },
		func(_ *stage, n *attunetest.Controller) { n.Pause(); time.Sleep(3 * time.Second); n.Resume() },
		func(s *stage, n *attunetest.Controller) {
			s.Net.Partition([]string{n.Name}, s.Names(n.Name))
			time.Sleep(3 * time.Second)
			s.Net.HealAll()
		},
	}
	levels(t, func(t *testing.T, level string) {
		run(t, scenario{
			ClusterOptions: attunetest.ClusterOptions{Level: level, Nodes: 4, Durable: true, Args: sharded(4, 3, "--repair-rate", "100KiB")},
			workload:       tagged(history.Registers), keeps: 100,
			faults: func(s *stage) {
				for round := range pick(2, 4*len(faults)) {
					replicas, phase := 4-round%2, []string{admin.Filling, admin.Leaving}[round%2]
					attunetest.Eventually(t, "the number of replicas is set", func() bool {
						resp, err := http.PostForm("http://"+s.Nodes[0].Admin+"/shards", url.Values{"replicas": {fmt.Sprint(replicas)}})
						return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
					})
					victim := s.moving(phase, round/2%2 == 1)
					t.Logf("round %d: fault %d at %s, while a replica is %s", round, round/4, victim.Name, phase)
					faults[round/4](s, victim)
					s.WaitReady(s.Nodes...)
					s.replicated(victim, replicas)
				}
			},
		})
	}, linearizable, sequential, causal, eventual)
}

// A controller is killed and replaced, also in the directory, and then one is added.
func TestControllerReplacedAndAdded(t *testing.T) {
	beside(t)
	levels(t, func(t *testing.T, level string) {
		run(t, scenario{
			ClusterOptions: attunetest.ClusterOptions{Level: level, Nodes: 4, Args: sharded(4, 3, "--replace-after", "4s")},
			workload:       tagged(history.Registers), keeps: 100, outage: outage,
			faults: func(s *stage) {
				n, victim := s.Nodes[0], s.Nodes[3]
				s.lose(victim)
				s.reads(n, s.values)
				s.replicated(n, 3)
				attunetest.Eventually(t, "the directory has three voters", func() bool {
					stats, _ := n.Stats("attune")
					return stats["voters"] == "3"
				})
				victim.Start()
				s.hasReplicas(n, victim, 3)
			},
		})
	}, causal, linearizable, sequential, eventual)
}

// moving waits for a replica in a phase of a move, and returns its controller, or the source of its data.
func (s *stage) moving(phase string, source bool) *attunetest.Controller {
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		for _, sh := range placementAt(s.Nodes[0]).Shards {
			if i := slices.IndexFunc(sh.Replicas, func(r admin.Replica) bool { return r.State == phase }); i >= 0 && source {
				return s.Node(cmp.Or(sh.Leader, sh.Replicas[0].Controller))
			} else if i >= 0 {
				return s.Node(sh.Replicas[i].Controller)
			}
		}
	}
	slow(s.t, "no replica was seen %s", phase)
	return s.Nodes[0]
}

// Of five controllers, two are lost: shards that have a quorum go on, and recover concerns the others.
// Then a third one is, and with it the quorum of the directory: items of the other shards still expire.
func TestShardsWithoutAQuorum(t *testing.T) {
	beside(t)
	s := start(t, attunetest.ClusterOptions{Level: linearizable, Nodes: 5, Args: sharded(5, 3)})
	n := s.Nodes[3]
	values := s.fill(n, "before", 60)
	var out string
	var err error
	attunetest.Eventually(t, "recover reaches the directory", func() bool { // a busy machine may delay that
		out, err = s.attune(n, "recover", "--force-new-cluster")
		return !strings.Contains(out, "retry in")
	})
	if err == nil || !strings.Contains(out, "every shard has a quorum") {
		t.Errorf("with all controllers: %v: %s", err, out)
	}
	stalled := make(map[int]bool)
	for _, sh := range s.replicated(n, 3).Shards {
		stalled[sh.Shard] = len(slices.DeleteFunc(sh.Replicas, func(r admin.Replica) bool { return r.Controller <= "n2" })) < 2
	}
	s.Nodes[0].Kill()
	s.Nodes[1].Kill()
	s.placed(n, "exactly the shards with a quorum have a leader", func(sh *admin.ShardPlacement) bool { return stalled[sh.Shard] == (sh.Leader == "") })
	s.WaitReady(n)
	var hits atomic.Int64
	var reading sync.WaitGroup
	for key, value := range values {
		reading.Go(func() {
			if out := ask(n, get(key)); out.Status == history.Hit && out.Value == value {
				hits.Add(1)
			} else if out.Status != history.Unknown {
				t.Errorf("%s: %v", key, out)
			}
		})
	}
	if reading.Wait(); hits.Load() == 0 || hits.Load() == int64(len(values)) {
		t.Errorf("%d of %d keys are served, and the shards without a quorum are %v", hits.Load(), len(values), stalled)
	}
	said := s.recovered(n)
	for shard, was := range stalled {
		if strings.Contains(said, fmt.Sprintf("shard %d continues", shard)) != was || strings.Contains(said, "new cluster") {
			t.Errorf("shard %d had no quorum: %v; recover says %s", shard, was, said)
		}
	}
	s.reads(n, values)

	s.Nodes[2].Kill()
	s.expires(n)
	if said := s.recovered(n); !strings.Contains(said, "new cluster") {
		t.Errorf("with two of five, recover says %s", said)
	}
	for _, lost := range s.Nodes[:3] {
		lost.Start()
	}
	s.WaitReady(s.Nodes...)
	s.replicated(n, 3)
	s.reads(s.Nodes[0], values)
}

// expires stores an item for a second, in any shard that has a quorum, and waits until it has expired.
func (s *stage) expires(n *attunetest.Controller) {
	s.t.Helper()
	op := history.Op{Kind: history.Set, Value: "short.1;", TTL: 1}
	attunetest.Eventually(s.t, "a shard stores an item", func() bool {
		op.Key += "k" // until it is in such a shard
		return ask(n, op).Status == history.Stored
	})
	attunetest.Eventually(s.t, "it expires by the clock of its shard", func() bool { return ask(n, get(op.Key)).Status == history.Miss })
}

// recovered runs recover until each shard has a leader, and returns what it has printed.
func (s *stage) recovered(n *attunetest.Controller) (said string) {
	s.t.Helper()
	s.placed(n, "each shard has a leader", func(sh *admin.ShardPlacement) bool {
		if sh.Leader == "" || said == "" {
			if out, err := s.attune(n, "recover", "--force-new-cluster"); err == nil {
				said += out
			}
			time.Sleep(time.Second)
			return false
		}
		return !slices.ContainsFunc(sh.Replicas, func(r admin.Replica) bool { return r.State == admin.Filling }) && len(sh.Replicas) > 1
	})
	return said
}

// Six controllers of 64 MiB with two replicas hold more than 150 MiB, and then evict evenly.
func TestShardsHoldMoreThanOneController(t *testing.T) {
	beside(t)
	const size = 4 << 10
	s := start(t, attunetest.ClusterOptions{Level: eventual, Nodes: 6, Args: sharded(12, 2, "--op-timeout", "20s", "--write-acks", "2")})
	c := memcache.New(s.Nodes[0].Listen)
	c.Timeout, c.MaxIdleConns = attunetest.Patience, 64
	defer c.Close()
	var next atomic.Int64
	fill := func(bytes int64, stat string) (of []float64, mean float64) {
		var writing sync.WaitGroup
		for range c.MaxIdleConns {
			writing.Go(func() {
				for i := next.Add(1); i*size <= bytes && !t.Failed(); i = next.Add(1) {
					if err := c.Set(&memcache.Item{Key: fmt.Sprint("k", i), Value: make([]byte, size)}); err != nil {
						t.Error(err)
					}
				}
			})
		}
		writing.Wait()
		for _, n := range s.Nodes {
			stats, err := n.Stats("")
			if err != nil {
				t.Fatal(err)
			}
			v, _ := strconv.ParseFloat(stats[stat], 64)
			of, mean = append(of, v), mean+v/float64(len(s.Nodes))
		}
		t.Logf("%s after %d MiB: %v", stat, bytes>>20, of)
		return of, mean
	}
	if _, mean := fill(151<<20, "evictions"); mean > 0 {
		t.Error("151 MiB do not fit")
	}
	if items, mean := fill(151<<20, "curr_items"); slices.Max(items) > 1.05*mean || 3*mean < 150<<20/size {
		t.Error("items are missing, or the fullest controller is more than 5 % above the mean")
	}
	if evicted, mean := fill(220<<20, "evictions"); mean == 0 || slices.Max(evicted) > 1.25*mean {
		t.Error("evictions are not even")
	}
}
