package faults

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

func TestUpgradeOverFullServers(t *testing.T) {
	upgradeOverFullServers(t, lastRelease(t), 1, 6<<20)
}

// Release 5a419e6 leaves eviction to the servers, so its data names items that no server has. Replaying its log overfills
// the servers, which lowers their capacity for a while, at worst to its floor.
func TestUpgradeTogetherOverFullServers(t *testing.T) {
	released := attunetest.Released(t, attunetest.UnboundedRelease)
	beside(t)
	upgradeOverFullServers(t, released, 3, 3<<19)
}

// upgradeOverFullServers upgrades atOnce controllers at a time, and wants values of leastBytes to be left.
func upgradeOverFullServers(t *testing.T, released string, atOnce, leastBytes int) {
	for _, level := range []string{linearizable, eventual} {
		t.Run(level, func(t *testing.T) {
			s := start(t, attunetest.ClusterOptions{Binary: released, Level: level, Durable: atOnce > 1, Args: []string{"--hot-cache", "0"}})
			s.fleets(1, "-m", "16")
			const keys, size = 500, 64_000
			value := func(i int) string { return strings.Repeat(fmt.Sprintf("%08d", i), size/8) }
			for i := range keys {
				if out := ask(s.Nodes[0], set(fmt.Sprint("k", i), value(i))); out.Status != history.Stored {
					t.Fatalf("set k%d: %.100v", i, out)
				}
			}
			for some := range slices.Chunk(s.Nodes, atOnce) {
				s.upgradeAndFill(some...)
				attunetest.Eventually(t, "the index of the last controller fits a server", func() bool {
					stats, _ := s.Nodes[2].Stats("")
					items, err := strconv.Atoi(stats["curr_items"])
					return err == nil && items*size < 12<<20
				})
			}
			hits := 0
			for i := range keys {
				switch out := ask(s.Nodes[1], get(fmt.Sprint("k", i))); {
				case out.Status == history.Hit && out.Value == value(i):
					hits++
				case out.Status != history.Miss:
					t.Fatalf("get k%d: %.100v", i, out)
				}
			}
			if hits*size < leastBytes {
				t.Errorf("%d items are left", hits)
			}
		})
	}
}

// The servers never see the reads that hot caches serve. These items must outlast an upgrade all the same.
func TestUpgradeKeepsSessionsInUse(t *testing.T) {
	released := lastRelease(t)
	for _, level := range []string{linearizable, eventual} {
		t.Run(level, func(t *testing.T) { upgradeWithSessions(t, released, level) })
	}
}

func upgradeWithSessions(t *testing.T, released, level string) {
	s := start(t, attunetest.ClusterOptions{Binary: released, Level: level, Args: []string{"--hot-cache", "8MiB"}})
	s.fleets(1, "-m", "16")
	const sessions = 10
	value := strings.Repeat("v", 64_000)
	store := func(prefix string, n int) {
		for i := range n {
			if out := ask(s.Nodes[2], set(fmt.Sprint(prefix, i), value)); out.Status != history.Stored {
				t.Fatalf("set %s%d: %.100v", prefix, i, out)
			}
		}
	}
	readSessions := func(at *attunetest.Controller) {
		for i := range sessions {
			if out := ask(at, get(fmt.Sprint("session", i))); out.Value != value {
				t.Fatalf("session %d at %s: %.100v", i, at.Name, out)
			}
		}
	}
	store("session", sessions)
	for round := range 20 {
		readSessions(s.Nodes[2])
		store(fmt.Sprint("page", round, "-"), 20)
	}
	for _, n := range s.Nodes {
		s.upgradeAndFill(n)
		readSessions(n)
	}
}

func TestUpgradeOverServersWithKeyspaces(t *testing.T) {
	released := lastRelease(t)
	s, values := startWithKeyspaces(t, released, map[string]int{"img:": 50, "sess:": 100, "page:": 400})
	for _, n := range s.Nodes {
		s.upgradeAndFill(n)
		s.reads(n, values)
	}
}

// Release 5a419e6 lets a keyspace fill the servers, whatever its share is.
func TestUpgradeKeepsAKeyspaceBeyondItsShare(t *testing.T) {
	released := attunetest.Released(t, attunetest.UnboundedRelease)
	beside(t)
	s, values := startWithKeyspaces(t, released, map[string]int{"img:": 400, "sess:": 100, "page:": 50})
	s.upgradeAndFill(s.Nodes...)
	for _, n := range s.Nodes {
		s.reads(n, values)
	}
}

// startWithKeyspaces starts a release over memcached, and stores a number of large items for each prefix.
func startWithKeyspaces(t *testing.T, released string, items map[string]int) (*stage, map[string]string) {
	args := []string{"--hot-cache", "0", "--keyspaces", "img: level=eventual, sess: eviction=none"}
	s := start(t, attunetest.ClusterOptions{Binary: released, Level: linearizable, Durable: true, Memcached: true, Args: args})
	values, value := make(map[string]string), strings.Repeat("v", 64_000)
	for prefix, n := range items {
		for i := range n {
			key := fmt.Sprint(prefix, i)
			values[key] = value
			if out := ask(s.Nodes[0], set(key, value)); out.Status != history.Stored {
				t.Fatalf("set %s: %.100v", key, out)
			}
		}
	}
	return s, values
}

// upgradeAndFill restarts some controllers together as this tree's, and waits until their servers have all values.
func (s *stage) upgradeAndFill(nodes ...*attunetest.Controller) {
	restartAs(attunetest.Binary(s.t), nodes...)
	for _, n := range nodes {
		attunetest.Eventually(s.t, n.Name+" is filled", func() bool {
			_, err := s.attune(n, "ready", "--filled")
			return err == nil
		})
	}
}
