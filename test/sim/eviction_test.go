package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

// smallCache has room for about 1,800 items of fillerValue.
func smallCache(eviction policy.Eviction) func(*controller.Config) {
	return func(c *controller.Config) { c.MemoryLimit, c.Eviction = 8<<20, eviction }
}

var fillerValue = strings.Repeat("f", 4000)

// sessions are items that are written once, and each read at one controller only.
type sessions struct {
	w       *world
	keys    []string
	readers []*machine
	written int // other keys
}

func (w *world) openSessions(readers ...*machine) *sessions {
	s := &sessions{w: w, keys: keys("session-", 600), readers: readers}
	for chunk := range slices.Chunk(s.keys, 100) {
		s.store(w.n(1), chunk, "session")
	}
	time.Sleep(history.ReplicationDelay)
	return s
}

func (s *sessions) store(m *machine, keys []string, value string) {
	s.w.t.Helper()
	if stored := having(history.Stored, s.w.doAll(m, history.Set, keys, value)); len(stored) != len(keys) {
		s.w.t.Fatalf("%v has stored %d of %d items", m, len(stored), len(keys))
	}
}

// read reads every session, and fails if one is missing.
func (s *sessions) read() {
	s.w.t.Helper()
	evicted := 0
	for i, part := range slices.Collect(slices.Chunk(s.keys, len(s.keys)/len(s.readers))) {
		outcomes, err := history.ReadAll(s.w.target(s.readers[i]), part)
		s.w.must(err)
		evicted += len(part) - len(having(history.Hit, outcomes))
	}
	if evicted > 0 {
		s.w.t.Fatalf("%d sessions are evicted after %d other writes", evicted, s.written)
	}
}

// flood writes n keys that are never read.
func (s *sessions) flood(m *machine, n int) {
	s.w.t.Helper()
	for ; n > 0; n -= 50 {
		s.store(m, keys(fmt.Sprint("filler-", s.written, "-"), 50), fillerValue)
		s.written += 50
		time.Sleep(20 * time.Millisecond)
	}
}

// endure alternates reads and writes until more than the memory limit is written.
func (s *sessions) endure(writer *machine) {
	s.w.t.Helper()
	for range 6 {
		s.read()
		s.flood(writer, 450)
	}
	s.read()
}

// requireEvictions fails if the first items of the flood are still there.
func (s *sessions) requireEvictions() {
	outcomes, err := history.ReadAll(s.w.target(s.readers[0]), keys("filler-0-", 50))
	s.w.must(err)
	if kept := having(history.Hit, outcomes); len(kept) > 25 {
		s.w.t.Errorf("%d of the first 50 unread items are kept", len(kept))
	}
}

func TestSimReadsCountWhereverTheyAreServed(t *testing.T) {
	test := func(w *world) {
		s := w.openSessions(w.n(1), w.n(2), w.n(3))
		s.endure(w.n(1))
		s.requireEvictions()
	}
	t.Run("one shard", func(t *testing.T) {
		everyLevel(t, allLevels, shape{controllers: 3, tune: smallCache(policy.Adaptive)}, test)
	})
	t.Run("shards", func(t *testing.T) {
		everyLevel(t, allLevels, shape{controllers: 3, shards: 2, tune: smallCache(policy.Adaptive)}, test)
	})
	t.Run("lru", func(t *testing.T) {
		everyLevel(t, outerLevels, shape{controllers: 3, tune: smallCache(policy.LRU)}, test)
	})
}

// Reads are not sent while there is room, and are requested when it runs out.
func TestSimReadsBeforeTheCacheIsFullCount(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, tune: smallCache(policy.Adaptive)}, func(w *world) {
		s := w.openSessions(w.n(1), w.n(2), w.n(3))
		s.flood(w.n(1), 1000)
		s.read()
		s.flood(w.n(1), 1200)
		s.read()
	})
}

// n1 restarts, loses the lead if it had it, and then takes the writes.
func TestSimUseSurvivesARestart(t *testing.T) {
	bothStorages(t, outerLevels, shape{controllers: 3, tune: smallCache(policy.Adaptive)}, func(w *world) {
		s := w.openSessions(w.n(2), w.n(3))
		s.endure(w.n(1))
		w.restart(w.n(1))
		w.awaitHealthy()
		s.flood(w.n(1), 900)
		s.read()
	})
}

func TestSimUseSurvivesAMove(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 3, replicas: 2, tune: smallCache(policy.Adaptive)}, func(w *world) {
		s := w.openSessions(w.n(2), w.n(3))
		s.endure(w.n(1))
		w.must(w.setReplicas(w.n(1), 3))
		time.Sleep(time.Second)
		w.awaitHealthy()
		s.flood(w.n(1), 900)
		s.read()
	})
}

// fillUp writes keys with a prefix until some are rejected, and returns the others.
func (w *world) fillUp(m *machine, prefix string) (stored []string) {
	w.t.Helper()
	for batch := range 100 {
		outcomes := w.doAll(m, history.Set, keys(fmt.Sprint(prefix, batch, "-"), 50), fillerValue)
		accepted := having(history.Stored, outcomes)
		stored = append(stored, accepted...)
		for key, out := range outcomes {
			if out.Status != history.Stored && !strings.Contains(out.Value, "SERVER_ERROR out of memory") {
				w.t.Fatalf("set %s: %v", key, out)
			}
		}
		if len(accepted) == 0 {
			return stored
		}
	}
	w.t.Fatal("20 MB were stored")
	return nil
}

func TestSimEvictionNone(t *testing.T) {
	everyLevel(t, allLevels, shape{controllers: 3, tune: smallCache(policy.None)}, func(w *world) {
		w.fill(w.n(1), "counter", 1, "9")
		stored := w.fillUp(w.n(2), "item")
		if n := len(stored); n < 1500 || n > 2100 {
			w.t.Errorf("%d items of 4,000 bytes were stored in 8 MiB", n)
		}
		time.Sleep(5 * time.Second)
		w.must(w.have(stored, fillerValue))
		if out := w.do(w.n(3), history.Op{Kind: history.Set, Key: stored[0], Value: fillerValue}); out.Status != history.Stored {
			w.t.Errorf("overwriting: %v", out)
		}
		w.do(w.n(3), history.Op{Kind: history.Incr, Key: "counter0", Delta: 1})
		w.awaitValues([]string{"counter0"}, "10")
		w.must(history.DeleteAll(w.target(w.n(2)), stored[:100]))
		w.fill(w.n(2), "new", 50, fillerValue)
	})
}

func TestSimKeyspaceWithoutEviction(t *testing.T) {
	s := shape{controllers: 3, keyspaces: "lock: eviction=none memory=30%", tune: smallCache(policy.Adaptive)}
	everyLevel(t, outerLevels, s, func(w *world) {
		locks := w.fillUp(w.n(1), "lock:")
		other := sessions{w: w}
		other.flood(w.n(1), 2000)
		w.must(w.have(locks, fillerValue))
		w.must(w.setKeyspace(w.n(1), "lock:", "eviction=lru"))
		time.Sleep(5 * time.Second)
		w.fill(w.n(1), "lock:more", 50, fillerValue)
	})
}

// Both sides of a partition evict, and a controller is killed while it does.
func TestSimFullReplicasStayEqual(t *testing.T) {
	bothStorages(t, outerLevels, shape{controllers: 3, tune: smallCache(policy.Adaptive)}, func(w *world) {
		var all []string
		write := func(m *machine, batches int) {
			for range batches {
				batch := keys(fmt.Sprint("filler-", len(all), "-"), 100)
				w.doAll(m, history.Set, batch, fillerValue) // some fail during the faults
				all = append(all, batch...)
				time.Sleep(50 * time.Millisecond)
			}
		}
		write(w.n(1), 20)
		w.partition(w.n(1))
		write(w.n(1), 3)
		write(w.n(2), 6)
		w.heal()
		w.awaitHealthy()
		w.kill(w.n(2))
		write(w.n(3), 6)
		w.start(w.n(2))
		w.awaitHealthy()
		w.await("all controllers have the same items", func() error {
			outcomes, err := history.ReadAll(w.target(w.n(1)), all)
			if err != nil {
				return err
			}
			kept := having(history.Hit, outcomes)
			if len(kept) < 1000 || len(kept) > 2100 {
				return fmt.Errorf("%d items of 4,000 bytes are kept in 8 MiB", len(kept))
			}
			return errors.Join(w.have(kept, fillerValue), w.have(having(history.Miss, outcomes), ""))
		})
	})
}
