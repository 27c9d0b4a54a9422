package faults

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/lab/verify"
	"github.com/attunekv/attune/test/attunetest"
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
func (s *stage) placed(n *attunetest.Controller, what string, cond func(*status.ShardPlacement) bool) (d status.Placement) {
	s.t.Helper()
	for began := time.Now(); time.Since(began) < 2*attunetest.Patience; time.Sleep(testbed.Backoff(began)) {
		d = placementAt(n)
		if len(d.Shards) > 0 && !slices.ContainsFunc(d.Shards, func(sh status.ShardPlacement) bool { return !cond(&sh) }) {
			return d
		}
	}
	s.t.Fatalf("not in time: %s: %+v", what, d.Shards)
	return d
}

// placementAt is empty if n does not tell.
func placementAt(n *attunetest.Controller) (d status.Placement) {
	if resp, err := http.Get("http://" + n.Admin + "/shards"); err == nil {
		defer resp.Body.Close()
		_ = json.NewDecoder(resp.Body).Decode(&d)
	}
	return d
}

// replicated waits until each shard has so many replicas, which all serve.
func (s *stage) replicated(n *attunetest.Controller, replicas int) status.Placement {
	s.t.Helper()
	return s.placed(n, fmt.Sprint(replicas, " replicas serve"), func(sh *status.ShardPlacement) bool {
		return len(sh.Replicas) == replicas && !slices.ContainsFunc(sh.Replicas, func(r status.Replica) bool { return r.State != status.CopyServing })
	})
}

// A running cluster over an external backend gets shards, and its clients notice nothing. Then a controller returns with the
// command line that it had.
func TestReshardUnderLoad(t *testing.T) {
	beside(t)
	backends := []string{"memcached", "pebble", "valkey"}
	for i, level := range []string{linearizable, eventual, sequential, causal}[:pick(2, 4)] {
		for _, backend := range pick(backends[i%3:][:1], backends) {
			t.Run(level+"/"+backend, func(t *testing.T) {
				s, _ := run(t, scenario{
					Level: level, Memcached: backend == "memcached", Pebble: backend == "pebble", Valkey: backend == "valkey",
					workload: tagged(history.Mixed), keeps: 100, unfailing: true,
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

// Each new shard continues above the versions of the only one, so writes of different keys get the same version.
func TestVerifyJudgesARunThroughAResharding(t *testing.T) {
	beside(t)
	s := start(t, attunetest.ClusterOptions{Level: linearizable})
	s.verifyThrough(func() { s.reshard(s.Nodes[1], 4, 2) })
}

// The items take more than half of the memory, or of a Valkey, and all of them stay.
func TestBulkVerifyJudgesARunThroughPieces(t *testing.T) {
	beside(t)
	rows := []attunetest.ClusterOptions{{Level: linearizable, Valkey: true}, {Level: eventual, Valkey: true}, {Level: linearizable}, {Level: causal}}
	for _, o := range rows[:pick(1, len(rows))] {
		t.Run(fmt.Sprint(o.Level, ",valkey=", o.Valkey), func(t *testing.T) {
			s := start(t, o)
			for _, n := range s.Nodes {
				if !o.Valkey {
					break
				}
				if _, err := n.Valkey.Do("CONFIG SET maxmemory 64mb"); err != nil {
					t.Fatal(err)
				}
			}
			c := memcache.New(s.Nodes[0].Listen)
			c.Timeout = attunetest.Patience
			defer c.Close()
			values := make(map[string]string)
			for i := range 1200 {
				key := fmt.Sprint("filler", i)
				values[key] = strings.Repeat(fmt.Sprintf("%9d;", i), 3000)
				if err := c.Set(&memcache.Item{Key: key, Value: []byte(values[key])}); err != nil {
					t.Fatal(err)
				}
			}
			s.verifyThrough(func() {
				if out, err := s.attune(s.Nodes[1], "shards", "4"); err != nil || !strings.Contains(out, "in pieces") {
					t.Errorf("attune shards: %v: %s", err, out)
				}
			})
			s.reads(s.Nodes[2], values)
		})
	}
}

// verifyThrough requires that verify finds no violation in a run during which the only shard is divided.
func (s *stage) verifyThrough(divide func()) {
	t, o := s.t, verify.Defaults()
	targets, level, _, err := verify.Discover([]string{s.Nodes[0].Listen}, nil)
	if err != nil {
		t.Fatal(err)
	}
	o.Targets, o.Level, o.Time, o.Conns = targets, level, time.Hour, 12 // until the operator has had enough
	o.Workloads = []string{"register", "cas", "expire", "mixed"}
	ctx, enough := context.WithCancel(t.Context())
	var answered atomic.Int64
	o.Progress = func(p verify.Progress) { answered.Store(p.Answered) }
	awaitCommands := func() {
		for before := answered.Load(); answered.Load() < before+2000 && ctx.Err() == nil; {
			time.Sleep(10 * time.Millisecond)
		}
	}
	var operator sync.WaitGroup
	operator.Go(func() {
		defer enough()
		awaitCommands()
		divide()
		awaitCommands()
	})
	report, err := verify.Run(ctx, o)
	enough()
	operator.Wait()
	if err != nil {
		t.Fatal(err)
	}
	if report.Verdict != verify.Held || len(report.Notes) != 1 {
		t.Errorf("%s\n%v", report.Reasons(), report.Notes)
	}
}

// reshard is `attune shards`.
func (s *stage) reshard(n *attunetest.Controller, shards, replicas int) {
	s.t.Helper()
	if out, err := s.attune(n, "shards", fmt.Sprint(shards), "--replicas", fmt.Sprint(replicas)); err != nil {
		s.t.Errorf("attune shards: %v: %s", err, out)
	}
}

// Six controllers of 64 MiB with two replicas hold more than 150 MiB, and then evict evenly.
func TestBulkShardsHoldMoreThanOneController(t *testing.T) {
	beside(t)
	const size = 4 << 10
	s := start(t, attunetest.ClusterOptions{Level: eventual, Nodes: 6, Args: sharded(12, 2, "--write-acks", "2")})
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
