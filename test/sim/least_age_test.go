package sim

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

// A full cache of a site holds about sitePages pages. In each step of its traffic stepPages of them are written.
const (
	sitePages        = 340
	stepPages        = 10
	stepPause        = 50 * time.Millisecond
	stepsPerTurnover = sitePages / stepPages
)

// site is an application that keeps pages in a full cache, look-aside, beside items that it must not lose.
type site struct {
	w     *world
	page  string
	steps int
}

// everySite runs a test over each backend. The layouts vary with ATTUNE_SIM_FIRST, as in twoLayouts.
func everySite(t *testing.T, durable bool, test func(s *site)) {
	embedded := shape{controllers: 3, tune: func(c *controller.Config) { c.MemoryLimit = 8 << 20 }}
	onDisk := shape{controllers: 3, durable: true, tune: func(c *controller.Config) {
		c.Backend = "pebble://" + c.DataDir + "/pebble?size=64MiB"
	}}
	for _, backend := range []struct {
		name     string
		shape    shape
		pageSize int
	}{{"embedded", embedded, 20_000}, {"memcached", trio(), len(fillerValue)}, {"pebble", onDisk, 115_000}} {
		backend.shape.durable = backend.shape.durable || durable
		t.Run(backend.name, func(t *testing.T) {
			if backend.name == "pebble" && setting(t, "ATTUNE_SIM_SEEDS", 0) == 0 {
				t.Skip("the least size of pebble takes long to fill: this runs if ATTUNE_SIM_SEEDS is set")
			}
			twoLayouts(t, backend.shape, func(w *world) { test(&site{w: w, page: strings.Repeat("p", backend.pageSize)}) })
		})
	}
}

// next returns the controller of the current step.
func (s *site) next() *machine {
	running := s.w.running()
	return running[s.steps%len(running)]
}

func (s *site) store(kind history.Kind, keys []string) {
	s.w.t.Helper()
	if stored := having(history.Stored, s.w.doAll(s.next(), kind, keys, s.page)); len(stored) != len(keys) {
		s.w.t.Fatalf("step %d: %d of %d items are stored", s.steps, len(stored), len(keys))
	}
}

// missing reads keys, and returns those that are not found.
func (s *site) missing(keys []string) []string {
	s.w.t.Helper()
	outcomes, err := history.ReadAll(s.w.target(s.next()), keys)
	s.w.must(err)
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return outcomes[key].Status == history.Hit })
}

func (s *site) require(keys []string) {
	s.w.t.Helper()
	if gone := s.missing(keys); len(gone) > 0 {
		s.w.t.Fatalf("step %d: %d of %d items are gone: %v", s.steps, len(gone), len(keys), gone)
	}
}

// serve reads pages by a zipf law, and stores those that miss. Pages that are never read complete each step.
func (s *site) serve(steps int) {
	s.w.t.Helper()
	for range steps {
		var popular []string
		for range stepPages {
			popular = append(popular, fmt.Sprint("page", int(math.Pow(4*sitePages, s.w.rand.Float64()))))
		}
		slices.Sort(popular)
		missed := s.missing(slices.Compact(popular))
		s.store(history.Set, append(missed, keys(fmt.Sprint("once", s.steps, "-"), stepPages-len(missed))...))
		s.steps++
		time.Sleep(stepPause)
	}
}

// serveWith is serve, and calls use before every other step.
func (s *site) serveWith(steps int, use func()) {
	s.w.t.Helper()
	for range steps / 2 {
		use()
		s.serve(2)
	}
	if s.w.figure(s.next(), "evictions") == 0 {
		s.w.t.Fatal("the cache is not full")
	}
}

// holdTokens writes tokens and takes locks, and requires them after a third of a turnover. between runs meanwhile.
func (s *site) holdTokens(between func()) {
	s.w.t.Helper()
	tokens, locks := keys(fmt.Sprint("token", s.steps, "-"), 10), keys(fmt.Sprint("lock", s.steps, "-"), 10)
	s.store(history.Set, tokens)
	s.store(history.Add, locks)
	s.serve(1)
	between()
	s.serve(stepsPerTurnover/3 - 2)
	s.require(tokens)
	if twice := having(history.Stored, s.w.doAll(s.next(), history.Add, locks, "second")); len(twice) > 0 {
		s.w.t.Fatalf("step %d: a second worker has got %v", s.steps, twice)
	}
}

func TestSimTokensAndLocksStayForTheLeastAge(t *testing.T) {
	everySite(t, false, func(s *site) {
		w := s.w
		s.serveWith(stepsPerTurnover*3/2, func() {})
		const leastAge = stepsPerTurnover / 2 * stepPause
		stay, err := time.ParseDuration(w.statsOf(w.n(2), "stats attune")["unused_item_stay_ms"] + "ms")
		if err != nil || stay < leastAge*3/4 || stay > leastAge*3/2 {
			w.t.Errorf("an unused item is said to stay for %v, want about %v: %v", stay, leastAge, err)
		}
		s.holdTokens(func() {})
		s.holdTokens(func() { // the leaders change, too
			for _, m := range w.machines {
				w.restart(m)
				w.awaitHealthy()
			}
		})
	})
}

// The sessions and the counters are the first items of the cache. After each outage, pages are written before their
// clients are back.
func TestSimItemsInUseOutliveARestartOfAll(t *testing.T) {
	everySite(t, true, func(s *site) {
		w := s.w
		sessions, counters := w.fill(w.n(1), "session", 30, "user"), w.fill(w.n(1), "counter", 6, "0")
		time.Sleep(history.ReplicationDelay)
		use := func() {
			for _, key := range counters {
				if out := w.do(s.next(), history.Op{Kind: history.Incr, Key: key, Delta: 1}); out.Status == history.NotFound {
					w.t.Fatalf("step %d: %s is gone", s.steps, key)
				}
			}
			s.require(sessions)
		}
		s.serveWith(stepsPerTurnover*3/2, use)
		for _, end := range []func(){func() { w.kill(w.machines...) }, func() { w.must(w.stop(w.machines...)) }} {
			s.holdTokens(func() {
				use()
				time.Sleep(50 * time.Millisecond)
				end()
				time.Sleep(5 * time.Second)
				w.start(w.machines...)
				w.awaitHealthy()
			})
			use()
		}
	})
}

// A new member receives all items at once. It must learn which are in use before its own clients make it evict.
func TestSimNewMemberKnowsTheUseBeforeItServes(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, shards: 2, tune: smallCache(policy.Adaptive)}, func(w *world) {
		s := w.openSessions(w.n(2), w.n(3))
		s.flood(w.n(1), 950)
		s.read()
		s.flood(w.n(1), 950)
		s.read()
		w.net.SetQuality(20*time.Millisecond, 0)
		w.restart(w.n(1))
		for w.do(w.n(1), history.Op{Kind: history.Set, Key: "large", Value: strings.Repeat(fillerValue, 100)}).Status != history.Stored {
			time.Sleep(10 * time.Millisecond)
		}
		s.flood(w.n(1), 100)
		s.read()
	})
}
