package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/simcache"
)

// awaitProblems waits until attune show, attune ready and the page name these problems, at every controller.
func (w *world) awaitProblems(want string) {
	w.t.Helper()
	for _, m := range w.running() {
		w.await("the problems are: "+want, func() error {
			parts, encoded := w.statsOf(m, "stats status"), ""
			for i := range len(parts) {
				encoded += parts[fmt.Sprint("part_", i+1)]
			}
			var show status.Cluster
			if err := status.Decode([]byte(encoded), &show); err != nil {
				return err
			}
			var ready health.Verdict
			var page admin.ClusterView
			w.must(w.get(m, "/api/health", &ready))
			w.must(w.get(m, "/api/cluster", &page))
			for _, v := range []health.Verdict{health.Judge(&show), ready, page.Verdict} {
				if strings.Join(v.Degraded.Problems, "; ") != want || (v.Status == "ok") != (want == "") {
					return fmt.Errorf("at %v: %+v", m, v)
				}
			}
			return nil
		})
	}
}

// awaitVerdict waits until n1 gives an answer to whether all data is served, and names the limits that evict.
func (w *world) awaitVerdict(served, evicting string) (v health.Verdict) {
	w.t.Helper()
	w.await(served+"; evicting: "+evicting, func() error {
		v = health.Verdict{}
		w.must(w.get(w.n(1), "/api/health", &v))
		if v.Served.Text != served || v.Evicting != evicting {
			return fmt.Errorf("%+v", v)
		}
		return nil
	})
	return v
}

func TestSimMemoryThatWastesServersIsJudged(t *testing.T) {
	s := shape{controllers: 2, serversEach: 1, server: simcache.Options{Memory: 64 << 20}}
	s.tune = func(c *controller.Config) { c.MemoryLimit = 8 << 20 }
	twoLayouts(t, s, func(w *world) {
		long := strings.Repeat("k", 230)
		w.pour(w.n(1), keys(long, 28_000), long, 500, 20*time.Millisecond)
		w.awaitProblems("the memory-limit of n1, n2 evicts while the backend is mostly empty")
		if w.metric(w.n(2), "attune_evicting", "memory-limit") != 1 || w.metric(w.n(2), "attune_evicting", "servers") != 0 {
			w.t.Error("the metric names another limit")
		}
		_, advice, _ := strings.Cut(w.awaitVerdict("All data is served", "the memory-limit of n1, n2").Degraded.Next[0], "= ")
		var mebibytes int64
		var v web.View
		w.must(w.get(w.n(1), "/api/node", &v))
		need := v.MemoryUsed * v.BackendCapacity / v.BackendUsed >> 20
		if _, err := fmt.Sscanf(advice, "%dMiB", &mebibytes); err != nil || mebibytes < need || mebibytes > need*5/4 {
			w.t.Errorf("the advice is %q, and %d MiB are needed", advice, need)
		}
	})
}

func TestSimServersOfPeersAreJudged(t *testing.T) {
	twoLayouts(t, trio(), func(w *world) {
		w.stream(w.n(1), "item", 50, 0)
		time.Sleep(time.Second)
		w.awaitProblems("")
		a, b := w.n(2).servers[0], w.n(3).servers[0]
		a.Kill()
		b.Kill()
		w.awaitProblems(fmt.Sprintf("backend %s, %s are down", a, b))
		w.awaitVerdict("All data is served", "")
		w.n(1).servers[0].Kill()
		w.awaitVerdict("No value is served", "")
		if _, err := w.request(w.n(1), "/readyz", nil, clientTimeout); err == nil {
			w.t.Error("it is ready without any server")
		}
		w.n(1).servers[0].Restart()
		time.Sleep(5 * time.Second)
		w.awaitProblems(fmt.Sprintf("backend %s, %s are down", a, b))
		a.Restart()
		b.Restart()
		time.Sleep(5 * time.Second)
		w.stream(w.n(1), "item", 50, 0)
		w.awaitProblems("")
	})
}

func TestSimFullKeyspaceIsJudged(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, replicas: 2, keyspaces: "session: eviction=none", tune: sharedCache(policy.Adaptive)}, func(w *world) {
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

func TestSimServersThatKeepEvictingAreJudged(t *testing.T) {
	twoLayouts(t, trio(), func(w *world) {
		for round := range 5 {
			w.stream(w.n(1), fmt.Sprint("item", round, "-"), 100, 0)
			w.n(2).servers[0].Fill(fmt.Sprint("neighbour", round), 2*serverItems, len(fillerValue))
			time.Sleep(3 * time.Second)
		}
		w.awaitProblems("the backend servers of n2 keep evicting by themselves")
		time.Sleep(5 * time.Minute)
		w.awaitProblems("")
	})
}
