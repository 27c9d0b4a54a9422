package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// awaitSharing waits until the statistics and the page of a controller name exactly these peers as users of its servers,
// and its metric agrees.
func (w *world) awaitSharing(m *machine, peers string) {
	w.t.Helper()
	w.await("shared servers are reported", func() error {
		var view struct {
			Warning string `json:"copies_warning"`
		}
		w.must(w.get(m, "/api/node", &view))
		named, _, _ := strings.Cut(strings.TrimPrefix(view.Warning, "backend servers are shared with "), ", so ")
		if stat := w.stats(m)["copies_warning"]; named != peers || stat != view.Warning {
			return fmt.Errorf("%v reports %q and %q, want %q", m, view.Warning, stat, peers)
		}
		if flag := w.metric(m, "attune_backend_fewer_copies", ""); (flag == 1) != (peers != "") {
			return fmt.Errorf("the metric of %v is %d", m, flag)
		}
		return nil
	})
}

func TestSimSharedServersAreNamed(t *testing.T) {
	test := func(w *world) {
		n1, n2, n3 := w.n(1), w.n(2), w.n(3)
		time.Sleep(5 * time.Second)
		before := n1.servers[0].Stats().Sets // the check of health has written items
		time.Sleep(time.Minute)
		if sets := n1.servers[0].Stats().Sets - before; sets > 0 || w.journal.count("servers are shared") > 0 {
			w.t.Fatalf("a warning, or %d probes, without a reason", sets)
		}
		own := n2.servers
		w.setServers(n2, n1.servers[1], own[0]) // no key has the same server at both
		w.awaitSharing(n1, "n2")
		w.awaitSharing(n2, "n1")
		w.awaitSharing(n3, "")

		w.must(w.stop(n3))
		w.setServers(n3, n1.servers[0])
		w.start(n3)
		w.awaitHealthy()
		w.awaitSharing(n1, "n2, n3")
		w.awaitSharing(n3, "n1")

		w.setServers(n2, own...)
		w.awaitSharing(n1, "n3")
		w.awaitSharing(n2, "")
		time.Sleep(5 * time.Second)
		for _, s := range w.allServers {
			if left := strings.Join(s.Keys(), " "); strings.Contains(left, "attune-probe") {
				w.t.Errorf("%v still has %s", s, left)
			}
		}
		if n := w.journal.count("servers are shared with n1,"); n != 2 {
			w.t.Errorf("n2 and n3 have logged %d warnings", n)
		}
	}
	s := shape{controllers: 3, serversEach: 2}
	t.Run("one shard", func(t *testing.T) { everyLevel(t, outerLevels, s, test) })
	s.shards = 4
	t.Run("shards", func(t *testing.T) { everyLevel(t, outerLevels, s, test) })
}

// n1 removes flushed items, and has not received the newer versions that the same records now hold.
func TestSimSharedServersKeepTheRecordsOfAPeerThatIsCutOff(t *testing.T) {
	everyLevel(t, gossipLevels, coldTrio, func(w *world) {
		w.setServers(w.n(2), w.n(1).servers...)
		w.setServers(w.n(3), w.n(1).servers...)
		time.Sleep(5 * time.Second)
		w.fill(w.n(1), "k", 200, "old")
		w.partition(w.n(1))
		time.Sleep(time.Minute)
		w.statsOf(w.n(1), "flush_all")
		time.Sleep(2 * time.Millisecond)
		written := w.fill(w.n(2), "k", 200, "new")
		time.Sleep(2 * time.Minute)
		w.readsWithin(time.Second, w.n(2), written, history.Hit)
	})
}

// Either way, one record of each item remains: own servers are swept, and shared ones are not.
func TestSimSharedServersKeepShardsThatHaveMoved(t *testing.T) {
	s := coldTrio
	s.shards = 4
	for name, shared := range map[string]bool{"shared": true, "own": false} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, s, func(w *world) {
				if shared {
					w.setServers(w.n(2), w.n(1).servers...)
					w.setServers(w.n(3), w.n(1).servers...)
				}
				items := w.fill(w.n(1), "item", 100, "v")
				w.must(w.setReplicas(w.n(1), 1))
				time.Sleep(time.Minute)
				records := 0
				for _, server := range w.allServers {
					records += strings.Count(strings.Join(server.Keys(), " "), "item")
				}
				if err := w.have(items, "v"); err != nil || records != len(items) {
					w.t.Errorf("%d records of %d items: %v", records, len(items), err)
				}
			})
		})
	}
}
