package faults

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/internal/tools/history"
)

// Release 5a419e6 leaves eviction to the servers, so its index names items that no server has. The first upgraded
// controller removes those from all indexes, and the records of the release are found to the end.
func TestUpgradeOverFullServers(t *testing.T) {
	released := attunetest.Released(t)
	beside(t)
	for _, level := range []string{linearizable, eventual} {
		t.Run(level, func(t *testing.T) {
			s := start(t, attunetest.ClusterOptions{Binary: released, Level: level, Args: []string{"--hot-cache", "0"}})
			s.fleets(1, "-m", "16")
			const keys, size = 500, 64_000
			value := func(i int) string { return strings.Repeat(fmt.Sprintf("%08d", i), size/8) }
			for i := range keys {
				if out := ask(s.Nodes[0], set(fmt.Sprint("k", i), value(i))); out.Status != history.Stored {
					t.Fatalf("set k%d: %.100v", i, out)
				}
			}
			for _, n := range s.Nodes {
				s.upgradeAndFill(n)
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
			if hits*size < 6<<20 {
				t.Errorf("%d items are left", hits)
			}
		})
	}
}

// The servers of release 5a419e6 never see the reads that its hot caches serve, and evict these items. The items must
// outlast an upgrade, as must those that release 9097e16 has kept in its servers.
func TestUpgradeKeepsSessionsInUse(t *testing.T) {
	releases := map[string]string{"5a419e6": attunetest.Released(t), "9097e16": attunetest.ReleasedLast(t)}
	beside(t)
	for name, released := range releases {
		for _, level := range []string{linearizable, eventual} {
			t.Run(name+"/"+level, func(t *testing.T) { upgradeWithSessions(t, released, level) })
		}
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

// Release 5a419e6 lets a keyspace fill the servers, whatever its share is. Release 9097e16 keeps it within its share.
func TestUpgradeOverServersWithKeyspaces(t *testing.T) {
	releases := map[string]string{"5a419e6": attunetest.Released(t), "9097e16": attunetest.ReleasedLast(t)}
	items := map[string]map[string]int{
		"5a419e6": {"img:": 400, "sess:": 100, "page:": 50},
		"9097e16": {"img:": 50, "sess:": 100, "page:": 400},
	}
	beside(t)
	for name, released := range releases {
		t.Run(name, func(t *testing.T) {
			args := []string{"--hot-cache", "0", "--keyspaces", "img: level=eventual, sess: eviction=none"}
			s := start(t, attunetest.ClusterOptions{Binary: released, Level: linearizable, Durable: true, Memcached: true, Args: args})
			var keys []string
			value := strings.Repeat("v", 64_000)
			for prefix, n := range items[name] {
				for i := range n {
					keys = append(keys, fmt.Sprint(prefix, i))
					if out := ask(s.Nodes[0], set(keys[len(keys)-1], value)); out.Status != history.Stored {
						t.Fatalf("set %s%d: %.100v", prefix, i, out)
					}
				}
			}
			for _, n := range s.Nodes {
				s.upgradeAndFill(n)
				for _, key := range keys {
					if out := ask(n, get(key)); out.Value != value {
						t.Fatalf("get %s at %s: %.100v", key, n.Name, out)
					}
				}
			}
		})
	}
}

// upgradeAndFill restarts a controller as this tree's, and waits until its servers have all values.
func (s *stage) upgradeAndFill(n *attunetest.Controller) {
	n.Stop()
	n.Binary = attunetest.Binary(s.t)
	n.Start()
	attunetest.Eventually(s.t, n.Name+" is filled", func() bool {
		_, err := s.attune(n, "ready", "--filled")
		return err == nil
	})
}
