package sim

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// The headings of docs/topics/recipes.md.
const (
	twoMachinesRecipe = "Exactly two machines"
	regionsRecipe     = "Two or three regions"
	sessionsRecipe    = "Sessions and locks beside a cache"
)

// recipe returns the cluster of a recipe.
func recipe(heading string) shape { return planOfPage("topics/recipes.md", heading).shape }

// sessionsBesideEventualKeys is the recipe for sessions and locks, but all other keys are eventual.
func sessionsBesideEventualKeys() shape {
	s := recipe(sessionsRecipe)
	s.level = eventual
	return s
}

func TestSimRecipeForTwoMachines(t *testing.T) {
	simulate(t, recipe(twoMachinesRecipe), func(w *world) {
		items := w.fill(w.n(2), "both", 20, "v")
		w.awaitReplication()
		w.kill(w.n(2))
		items = append(items, w.fill(w.n(1), "alone", 20, "v")...)
		w.kill(w.n(1))
		w.start(w.n(1))
		time.Sleep(30 * time.Second)
		w.must(errors.Join(w.allReady(), w.have(items, "v")))
		w.start(w.n(2))
		w.awaitHealthy()
		w.awaitValues(items, "v")
	})
}

const roundTrip = 150 * time.Millisecond

// placeInRegions puts the machines into regions of a size, in order.
func (w *world) placeInRegions(size byte) {
	region := func(ip netip.Addr) byte { return (ip.As4()[3] - 1) / size }
	w.net.SetDistance(func(from, to netip.Addr) time.Duration {
		if region(from) == region(to) {
			return 0
		}
		return roundTrip / 2
	})
	time.Sleep(5 * time.Second)
}

// requireCrossings checks how many of 20 commands at a controller wait for another region.
func (w *world) requireCrossings(m *machine, kind history.Kind, least, most int) {
	c, crossings := w.connect(m), 0
	defer c.Close()
	for _, key := range keys(fmt.Sprint(m, "-", kind), 20) {
		began := time.Now()
		out := c.Do(history.Op{Kind: kind, Key: key, Value: "1", Delta: 1}, 0)
		trips := time.Since(began) / roundTrip
		if out.Status == history.Unknown || trips > 2 {
			w.t.Errorf("%v at %v: %v after %v", kind, m, out, time.Since(began))
		}
		crossings += min(int(trips), 1)
	}
	if crossings < least || crossings > most {
		w.t.Errorf("%d of %v at %v cross, want %d to %d", crossings, kind, m, least, most)
	}
}

func TestSimRecipeForTwoRegions(t *testing.T) {
	everyLevel(t, gossipLevels, recipe(regionsRecipe), func(w *world) {
		w.placeInRegions(2)
		for _, kind := range []history.Kind{history.Get, history.Set, history.Delete} {
			w.requireCrossings(w.n(1), kind, 0, 0)
		}
		w.requireCrossings(w.n(1), history.Add, 1, 19)
		w.requireCrossings(w.n(1), history.Incr, 1, 19)
		w.partition(w.n(1), w.n(2))
		time.Sleep(10 * time.Second)
		items := append(w.fill(w.n(1), "west", 20, "v"), w.fill(w.n(3), "east", 20, "v")...)
		w.heal()
		w.awaitValues(items, "v")
	})
}

func TestSimRecipeForThreeRegions(t *testing.T) {
	everyLevel(t, orderedLevels, shape{controllers: 3, durable: true}, func(w *world) {
		w.placeInRegions(1)
		for _, m := range w.machines {
			gets := map[consistency.Level]int{linearizable: 20, sequential: 1}[w.level]
			w.requireCrossings(m, history.Get, gets, gets)
			w.requireCrossings(m, history.Set, 20, 20)
		}
		w.kill(w.n(1))
		time.Sleep(10 * time.Second)
		w.requireCrossings(w.n(2), history.Add, 20, 20)
	})
}

func TestSimRecipeForSessionsAndLocks(t *testing.T) {
	s := recipe(sessionsRecipe)
	s.tune = func(c *controller.Config) { c.MemoryLimit = 32 << 20 }
	simulate(t, s, func(w *world) {
		kept := append(w.fill(w.n(1), "session:", 20, "v"), w.fill(w.n(1), "lock:held", 20, "v")...)
		w.pour(w.n(1), keys("page", 500), strings.Repeat("v", 100_000), 4, 20*time.Millisecond)
		if w.figure(w.n(1), "evictions") == 0 {
			w.t.Fatal("the cache is not full")
		}
		w.say(w.n(2), "flush_all\r\n", "OK\r\n")
		w.must(w.have(kept, "v"))
		w.partition(w.n(3))
		time.Sleep(10 * time.Second)
		w.must(noKeys("granted twice", w.grantedTwice(keys("lock:", 5), w.machines...)))
		w.fill(w.n(1), "cached", 5, "v")
	})
}
