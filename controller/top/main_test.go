package top

import (
	"math"
	"math/rand/v2"
	"sort"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/policy"
)

// inBubble runs a test in simulated time, at a date that index entries can hold.
func inBubble(t *testing.T, test func(t *testing.T)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)))
		test(t)
	})
}

// cache is a real replica with the least of an engine and a session.
type cache struct {
	t       *testing.T
	replica *replica.Replica
	limit   int64
	tap     policy.Tap
	budget  *budget.Budget
	monitor *Monitor // nil unless it is observed
	probe   Probe
	version attune.Version

	gets, misses int
}

func newCache(t *testing.T, limit int64, eviction policy.Eviction, seed uint64) *cache {
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	c := &cache{t: t, limit: limit, budget: budget.New(limit)}
	c.replica = replica.Open(replica.Options{Backend: backend, MemoryLimit: limit, Eviction: eviction, Seed: seed, Taps: []*policy.Tap{&c.tap}})
	return c
}

func (c *cache) observed() *cache {
	c.monitor = New(Options{
		Name: "n1", Account: &c.budget.Top, Evictions: &c.tap,
		Cluster: func() *cluster.Cluster { return nil }, Internal: func([]byte) bool { return false },
		Layout: func() Layout {
			return Layout{c.limit, []Keyspace{{Shards: 1, Copies: 1, Limit: c.limit, Usable: c.limit, Replicas: map[int]*replica.Replica{0: c.replica}}}}
		},
	})
	c.monitor.Start()
	c.t.Cleanup(c.monitor.Stop)
	c.probe.Attach(c.monitor, 0)
	c.probe.SetClient("10.0.0.1:4711", "shop")
	return c
}

func (c *cache) apply(change *attune.Change, now time.Time) {
	const versionEpoch, counterBits = 1577836800000, 22
	c.version = max(c.version+1, attune.Version(now.UnixMilli()-versionEpoch)<<counterBits)
	change.Stamp(c.version)
	if _, err := c.replica.Apply(change); err != nil {
		c.t.Fatal(err)
	}
}

var zeros = make([]byte, 1<<20)

// do executes an op. It reads only the index.
func (c *cache) do(op attune.Op, key string) attune.Status {
	now := time.Now()
	op.Key.Text = []byte(key)
	op.Key.Hash = c.replica.Hash(op.Key.Text)
	item := c.replica.Peek(op.Key, op.Verb == attune.Get)
	change, res := op.Decide(&item, now.UnixMilli(), nil)
	if !change.None() {
		c.apply(&change, now)
	}
	for c.replica.Room.Over() {
		victim, ok := c.replica.Policy.Victim(op.Key.Hash)
		if !ok {
			break
		}
		c.apply(&victim, now)
	}
	if res.Status == attune.Hit {
		res.Item.Value = zeros[:res.Item.Size]
	}
	if c.probe.On() {
		c.probe.Step(now)
		c.probe.Observe(&op, &res, now.UnixMilli())
		c.probe.Flush()
	}
	return res.Status
}

func (c *cache) get(key string) (hit bool) {
	hit = c.do(attune.Op{Verb: attune.Get}, key) == attune.Hit
	c.gets++
	if !hit {
		c.misses++
	}
	return hit
}

func (c *cache) set(key string, size int, ttl int64) {
	c.do(attune.Op{Verb: attune.Set, Value: zeros[:size:size], Exptime: ttl}, key)
}

// lookAside stores an item if a get misses it.
func (c *cache) lookAside(key string, size int, ttl int64) {
	if !c.get(key) {
		c.set(key, size, ttl)
	}
}

func (c *cache) delete(key string) { c.do(attune.Op{Verb: attune.Delete}, key) }

// report returns the report after the last batch was delivered.
func (c *cache) report() *Report {
	time.Sleep(2 * batchTime)
	r, err := c.monitor.Report(c.t.Context(), "", 10)
	if err != nil {
		c.t.Fatal(err)
	}
	return r
}

// repeat calls step n times, at a rate per second.
func repeat(n, rate int, step func(i int)) {
	for i := range n {
		if i%(rate/1000) == 0 {
			time.Sleep(time.Millisecond)
		}
		step(i)
	}
}

// zipf returns a function that draws ranks below n with probabilities proportional to (rank+1)^-s.
func zipf(n int, s float64) func(*rand.Rand) int {
	sums, total := make([]float64, n), 0.0
	for i := range sums {
		total += math.Pow(float64(i+1), -s)
		sums[i] = total
	}
	return func(random *rand.Rand) int { return sort.SearchFloat64s(sums, random.Float64()*total) }
}

func key(prefix string, n int) string { return prefix + strconv.Itoa(n) }

func near(t *testing.T, what string, have, want, tolerance float64) {
	t.Helper()
	if !(math.Abs(have-want) <= tolerance) {
		t.Errorf("%s: %.4f, want %.4f ± %.4f", what, have, want, tolerance)
	}
}
