package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/internal/health"
	"github.com/attunekv/attune/replica"
)

// awaitProblems waits until attune show, attune ready and the page name these problems, at every controller.
func (w *world) awaitProblems(want string) {
	w.t.Helper()
	for _, m := range w.running() {
		w.await("the problems are: "+want, func() error {
			var show health.State
			for _, section := range []string{"attune", "shards", "troubles"} {
				for name, value := range w.statsOf(m, "stats "+section) {
					show.Add(name, value)
				}
			}
			show.Diagnose()
			var ready health.Verdict
			var page admin.ClusterView
			w.must(w.get(m, "/api/health", &ready))
			w.must(w.get(m, "/api/cluster", &page))
			for _, v := range []health.Verdict{show.Verdict, ready, page.Verdict} {
				if strings.Join(v.Degraded.Problems, "; ") != want || (v.Status == "ok") != (want == "") {
					return fmt.Errorf("at %v: %+v", m, v)
				}
			}
			return nil
		})
	}
}

func TestSimServersOfPeersAreJudged(t *testing.T) {
	twoLayouts(t, trio(), func(w *world) {
		w.awaitProblems("")
		a, b := w.n(2).servers[0], w.n(3).servers[0]
		a.Kill()
		b.Kill()
		w.stream(w.n(1), "item", 50, 0) // only a request marks a server as down
		w.awaitProblems(fmt.Sprintf("backend %s, %s are down", a, b))
		a.Restart()
		b.Restart()
		time.Sleep(5 * time.Second)
		w.stream(w.n(1), "item", 50, 0)
		w.awaitProblems("")
	})
}

func TestSimFullKeyspaceIsJudged(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, replicas: 2, keyspaces: "session: eviction=none", tune: sharedCache(replica.Adaptive)}, func(w *world) {
		w.pourAll(w.n(1), keys("cached", 1100))
		w.awaitProblems("")
		w.pour(w.n(1), keys("session:", 1200), fillerValue, 10, 100*time.Millisecond)
		var v web.View
		w.must(w.get(w.n(1), "/api/node", &v))
		if failed := v.Samples["failed"]; failed[len(failed)-1] == 0 {
			w.t.Error("the page shows no failed commands")
		}
		w.awaitProblems("keyspace session: is full")
		if page, _ := w.request(w.n(1), "/api/cluster", nil, clientTimeout); !strings.Contains(string(page), "without eviction is full") {
			w.t.Error("it is not logged")
		}
		w.migrate("session:", "memory=20%")
		w.awaitProblems("")
	})
}
