package top

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/attunekv/attune/replica/policy"
)

// A load returns the function that makes its next request to a cache. Its argument is the same for all caches.
type load func() (request func(c *cache, random *rand.Rand, i int))

// sizeOf returns a size from 100 to 900 bytes.
func sizeOf(rank int) int { return 100 + rank*7919%801 }

var loads = map[string]load{
	"zipf": func() func(*cache, *rand.Rand, int) {
		draw := zipf(150_000, 0.9)
		return func(c *cache, random *rand.Rand, _ int) {
			rank := draw(random)
			c.lookAside(key("k:", rank), sizeOf(rank), 0)
		}
	},
	"uniform with a hot key": func() func(*cache, *rand.Rand, int) {
		return func(c *cache, random *rand.Rand, i int) {
			rank := random.IntN(40_000)
			if i%10 < 3 {
				rank = 0
			}
			c.lookAside(key("k:", rank), sizeOf(rank), 0)
		}
	},
	"expiry and deletes": func() func(*cache, *rand.Rand, int) {
		draw := zipf(100_000, 0.8)
		return func(c *cache, random *rand.Rand, i int) {
			rank := draw(random)
			if i%50 == 0 {
				c.delete(key("k:", rank))
			} else {
				c.lookAside(key("k:", rank), sizeOf(rank), int64(rank%2*3))
			}
		}
	},
	"sets that ignore misses": func() func(*cache, *rand.Rand, int) {
		draw := zipf(100_000, 0.8)
		return func(c *cache, random *rand.Rand, _ int) {
			if rank := draw(random); random.IntN(3) == 0 {
				c.set(key("k:", rank), sizeOf(rank), 0)
			} else {
				c.get(key("k:", rank))
			}
		}
	},
	"zipf beside a scan": func() func(*cache, *rand.Rand, int) {
		draw := zipf(60_000, 0.9)
		return func(c *cache, random *rand.Rand, i int) {
			if rank := draw(random); i%4 == 0 {
				c.lookAside(key("scan:", i), 500, 0)
			} else {
				c.lookAside(key("k:", rank), sizeOf(rank), 0)
			}
		}
	},
	"a few large values": func() func(*cache, *rand.Rand, int) {
		small, large := zipf(100_000, 0.9), zipf(3000, 0.9)
		return func(c *cache, random *rand.Rand, i int) {
			if i%20 == 0 {
				c.lookAside(key("large:", large(random)), 10_000, 0)
			} else {
				c.lookAside(key("k:", small(random)), 100, 0)
			}
		}
	},
}

// The curve of one cache is compared with real caches of its five sizes. With ATTUNE_CURVE_SEEDS=N all loads run with
// both policies and N hash functions.
func TestBulkCurveIsWithinTwoPointsOfRealCaches(t *testing.T) {
	seeds, _ := strconv.Atoi(os.Getenv("ATTUNE_CURVE_SEEDS"))
	short := map[string]policy.Eviction{"expiry and deletes": policy.Adaptive, "sets that ignore misses": policy.LRU}
	for name, l := range loads {
		for _, eviction := range []policy.Eviction{policy.Adaptive, policy.LRU} {
			if chosen, ok := short[name]; seeds > 0 || (ok && chosen == eviction) {
				t.Run(fmt.Sprint(name, "/", eviction), func(t *testing.T) {
					tolerance := 0.02
					if name == "a few large values" { // the limit that docs/design/top.md describes
						tolerance = 0.03
					}
					inBubble(t, func(t *testing.T) { compareCurve(t, l, eviction, max(seeds, 1), tolerance) })
				})
			}
		}
	}
}

func compareCurve(t *testing.T, l load, eviction policy.Eviction, seeds int, tolerance float64) {
	const limit, requests, rate = 16 << 20, 300_000, 40_000
	request := l()
	run := func(c *cache) (missRatio float64) {
		random := rand.New(rand.NewPCG(1, 1))
		repeat(requests, rate, func(i int) { request(c, random, i) })
		time.Sleep(15 * time.Minute) // the estimate no longer covers the gets that have filled the cache
		c.gets, c.misses = 0, 0
		repeat(requests, rate, func(i int) { request(c, random, requests+i) })
		return float64(c.misses) / float64(c.gets)
	}
	var real []float64
	for _, factor := range []float64{0.25, 0.5, 1, 2, 4} {
		real = append(real, run(newCache(t, int64(factor*limit), eviction, 0)))
	}
	for seed := range uint64(seeds) {
		c := newCache(t, limit, eviction, seed).observed()
		run(c)
		curve := c.report().Curve
		if len(curve.Points) != len(real) {
			t.Fatalf("seed %d: %s", seed, curve.Summary)
		}
		text := ""
		for i, p := range curve.Points {
			text += fmt.Sprintf("  %4.1f %+.1f", 100*real[i], 100*(p.MissRatio-real[i]))
			near(t, fmt.Sprintf("seed %d, factor %v", seed, p.Factor), p.MissRatio, real[i], tolerance)
		}
		t.Logf("real miss ratios and errors, in points:%s", text)
		if used := c.budget.Top.Used(); used == 0 || used > c.budget.Top.Limit()/2 {
			t.Errorf("the samples take %d bytes", used)
		}
		c.monitor.Stop()
	}
}

func TestMissesAreToldApart(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(t, 8<<20, policy.LRU, 1).observed()
		each := func(n int, prefix string, do func(key string)) {
			repeat(n, 1000, func(i int) { do(key(prefix, i)) })
		}
		each(400, "evicted:", func(key string) { c.set(key, 10_000, 0) })
		each(4000, "filler:", func(key string) { c.set(key, 10_000, 0) })
		each(300, "expired:", func(key string) { c.set(key, 10, 1) })
		each(200, "deleted:", func(key string) { c.set(key, 10, 0) })
		each(200, "deleted:", c.delete)
		time.Sleep(time.Second)
		for prefix, n := range map[string]int{"evicted:": 400, "expired:": 300, "deleted:": 200, "never:": 100} {
			each(n, prefix, func(key string) { c.get(key) })
		}
		m := c.report().Misses
		near(t, "evicted", m.Evicted, 0.4, 0.005)
		near(t, "expired", m.Expired, 0.3, 0.005)
		near(t, "deleted", m.Deleted, 0.2, 0.005)
		near(t, "never stored", m.NeverStored, 0.1, 0.005)
	})
}

func TestCurveWaitsForTheItemsOfACacheThatWasFull(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(t, 8<<20, policy.LRU, 1)
		random := rand.New(rand.NewPCG(1, 1))
		request := func(int) { c.lookAside(key("k:", random.IntN(3000)), 4000, 0) }
		repeat(10_000, 10_000, request)
		c.observed()
		repeat(200, 10_000, request)
		if curve := c.report().Curve; len(curve.Points) > 0 {
			t.Errorf("at once: %s", curve.Summary)
		}
		repeat(200_000, 10_000, request)
		curve := c.report().Curve
		if len(curve.Points) == 0 || curve.Points[3].MissRatio > 0.03 || curve.Points[2].MissRatio < 0.3 {
			t.Errorf("later: %+v", curve)
		}
	})
}
