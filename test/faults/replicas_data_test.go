package faults

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// written are the sets of values as events, before all others.
func written(values map[string]string) (h history.History) {
	for key, value := range values {
		h = append(h, history.Event{Op: set(key, value), Out: history.Outcome{Status: history.Stored}, Return: 1})
	}
	return h
}

func keysOf(values map[string]string) (keys []string) {
	for key := range values {
		keys = append(keys, key)
	}
	return keys
}

// surveyOf returns the items of some controllers, which must agree.
func (s *stage) surveyOf(nodes []*attunetest.Controller, keys []string) (sv history.Survey) {
	s.t.Helper()
	var targets []history.Target
	for _, n := range nodes {
		targets = append(targets, target(n))
	}
	sv, err := s.settle(targets, keys)
	if err != nil {
		s.t.Fatal(err)
	}
	return sv
}

// number is one of the stats of a controller.
func (s *stage) number(n *attunetest.Controller, name string) (value uint64) {
	s.t.Helper()
	stats, err := n.Stats("attune")
	if err == nil {
		value, err = strconv.ParseUint(stats[name], 10, 64)
	}
	if err != nil {
		s.t.Errorf("stats of %s: %s: %v", n.Name, name, err)
	}
	return value
}

// Many connections on all controllers increment one key. Its owner executes the increments, so
// none is lost while membership is stable.
func TestOneHotCounterOfReplicas(t *testing.T) {
	onlyLong(t) // on a busy machine members lose each other; gossip has TestIncrIsExactAmongMembers
	const key = "hot"
	eachReplica(t, func(t *testing.T, level string) {
		counting(t, scenario{
			Level:    level,
			workload: history.Increments(key),
			clients:  pick(64, 256),
			pause:    time.Nanosecond,
			rules:    history.Rules{Shared: true},
			faults: func(s *stage) {
				begin, from := s.rec.Answered(), s.rec.Now()
				s.lastFor(10_000)
				seconds := float64(s.rec.Now()-from) / 1e9
				t.Logf("%.0f increments a second, with the clients on this machine", float64(s.rec.Answered()-begin)/seconds)
			},
		}, key)
	})
}

// Frames come late, twice, and out of order, and yet while membership is stable no increment is
// lost.
func TestCounterInASlowNetwork(t *testing.T) {
	beside(t)
	const key = "slow"
	onlyLong(t)
	eachReplica(t, func(t *testing.T, level string) {
		counting(t, scenario{
			Level:    level,
			workload: history.Increments(key),
			clients:  24,
			faults: func(s *stage) {
				s.Net.All(s.Names(), attunetest.Rule{Duplicate: 0.3, Delay: 20 * time.Millisecond, Jitter: 30 * time.Millisecond})
				pause(s.t, 10*time.Second)
			},
		}, key)
	})
}

// One controller's backend restarts empty: the bytes are at its peers.
func TestOneReplicasBackendEmpty(t *testing.T) {
	onlyLong(t)
	eachReplica(t, func(t *testing.T, level string) {
		oneBackend(t, level, func(m *attunetest.Memcached) {
			m.Kill()
			m.Start()
		})
	})
}

// All backends restart empty. An item that no backend has is a miss at all controllers, and stays
// one until it is written again.
func TestAllReplicasBackendsEmpty(t *testing.T) {
	onlyLong(t)
	eachReplica(t, func(t *testing.T, level string) {
		s := start(t, attunetest.ClusterOptions{Level: level, Memcached: true, Args: []string{"--hot-cache", "0"}})
		values := s.fill(s.Nodes[0], "before", 100)
		for _, n := range s.Nodes {
			s.holds(n.Memcached, values)
		}
		for _, n := range s.Nodes {
			n.Memcached.Kill()
		}
		for _, n := range s.Nodes { // only now, or it would be backfilled from the others
			n.Memcached.Start()
		}
		first := s.agree(keysOf(values))
		for _, n := range s.Nodes {
			s.spread(n, gone(values))
		}
		if err := history.Settled(written(values).With(s.agree(keysOf(values))), first, history.Rules{Lossy: true}); err != nil {
			t.Error(err)
		}
		values = s.fill(s.Nodes[1], "before", 100)
		for _, n := range s.Nodes {
			s.spread(n, values)
		}
	})
}

// More is written than fits, to all controllers, and overwritten, deleted and read
// in between. They stay within their limit and agree on what is left.
func TestMemoryLimitOfReplicas(t *testing.T) {
	beside(t)
	eachReplica(t, func(t *testing.T, level string) {
		const limit = 16 << 20
		s := start(t, attunetest.ClusterOptions{Level: level, MemoryLimit: strconv.Itoa(limit)})
		var wg sync.WaitGroup
		var churning atomic.Int64
		end := time.Now().Add(pick(0, 15*time.Second))
		for i := range 6 {
			churning.Add(1)
			wg.Go(func() {
				churn(s.t, s.Nodes[i%3], uint64(i), end)
				churning.Add(-1)
			})
		}
		most := uint64(0)
		for churning.Load() > 0 {
			pause(t, 100*time.Millisecond)
			for _, n := range s.Nodes {
				most = max(most, s.bytes(n))
			}
		}
		wg.Wait()
		t.Logf("%d of %d bytes at most", most, limit)
		if most > limit+limit/8 {
			t.Errorf("%d bytes are in use where %d are allowed", most, limit)
		}
		if most < limit*3/4 {
			t.Error("the memory was never full: the row does not test what it should")
		}
		var keys []string
		for i := range churnKeys {
			keys = append(keys, churnKey(i))
		}
		sv := s.agree(keys)
		hits := 0
		for _, out := range sv.Nodes[s.Nodes[0].Name] {
			if out.Status == history.Hit {
				hits++
			}
		}
		t.Logf("%d of %d keys are left", hits, churnKeys)
		if hits == 0 {
			t.Error("nothing is left")
		}
	})
}

func (s *stage) bytes(n *attunetest.Controller) uint64 {
	s.t.Helper()
	stats, err := n.Stats("")
	value, _ := strconv.ParseUint(stats["bytes"], 10, 64)
	if err != nil || value == 0 {
		s.t.Errorf("stats of %s: bytes %q, %v", n.Name, stats["bytes"], err)
	}
	return value
}

// churnKeys of churnSize bytes each are 40 MiB.
var churnKeys, churnSize = pick(1280, 10240), pick(32<<10, 4<<10)

func churnKey(i int) string { return fmt.Sprintf("churn-%d", i) }

// churn sets, deletes and reads keys until end, and at least until six callers have set 24 MiB.
func churn(t *testing.T, n *attunetest.Controller, seed uint64, end time.Time) {
	c, err := history.Dial(history.Target{Addr: n.Listen}, false, attunetest.Patience)
	if err != nil {
		t.Error(err)
		return
	}
	defer c.Close()
	r := rand.New(rand.NewPCG(seed, 0))
	for i := 0; time.Now().Before(end) || i < churnKeys/7; i++ {
		op := history.Op{Key: churnKey(r.IntN(churnKeys))}
		switch r.IntN(8) {
		case 0:
			op.Kind = history.Delete
		case 1:
			op.Kind = history.Get
		default:
			op.Kind, op.Value = history.Set, fmt.Sprintf("%d.%d;", seed, i)
		}
		if out := c.Do(op, churnSize); out.Status == history.Unknown || out.Status == history.Broken {
			t.Errorf("%s: %v: %v", n.Name, op, out)
			return
		}
	}
}
