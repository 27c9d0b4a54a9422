package sim

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestSimClocksAndTombstonesAreShownWithKeyspaces(t *testing.T) {
	simulate(t, sessionsBesideEventualKeys(), func(w *world) {
		time.Sleep(10 * time.Second)
		stats := w.stats(w.n(1))
		if !strings.HasPrefix(stats["copy_n2"], "equal 0 0 ") || stats["tombstones"] != "0" || stats["clock_skew_ms"] == "" {
			w.t.Error(stats)
		}
		w.requireText(w.n(1), "/api/node", `"gossip":{`)
	})
}

func TestSimMemberIsMissedAfterARestart(t *testing.T) {
	simulate(t, recipe(twoMachinesRecipe), func(w *world) {
		w.kill(w.n(2))
		w.restart(w.n(1))
		time.Sleep(time.Minute)
		w.awaitProblems("n2 cannot be reached from n1")
		w.requireText(w.n(1), "/api/health", "Each key has 1 of 2 copies")
		if failed := w.metric(w.n(1), "attune_members{", "failed"); failed != 1 {
			w.t.Errorf("the metric counts %d failed members", failed)
		}
		w.start(w.n(2))
		w.awaitHealthy()
		w.awaitProblems("")
		w.leave(w.n(2))
		w.awaitProblems("")
	})
}

func TestSimUnreadyControllerNamesItsKeyspaces(t *testing.T) {
	simulate(t, sessionsBesideEventualKeys(), func(w *world) {
		w.partition(w.n(1))
		time.Sleep(20 * time.Second)
		w.requireText(w.n(1), "/readyz", `503 keyspaces "session:", "lock:" fail: `)
	})
}

func TestSimOtherRegionIsNotCalledDead(t *testing.T) {
	simulate(t, recipe(regionsRecipe), func(w *world) {
		w.partition(w.n(1), w.n(2))
		time.Sleep(30 * time.Second)
		w.requireText(w.n(1), "/api/health", "n3, n4 cannot be reached from n1")
		w.requireText(w.n(3), "/api/health", "If n1, n2 still run, repair the network")
	})
}

func TestSimAlertAndPageWantTheSameCopies(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 2, shards: 2, replicas: 3}, func(w *world) {
		require := func(short int, text string) {
			time.Sleep(20 * time.Second)
			w.requireText(w.n(1), "/api/cluster", text)
			if have := w.metric(w.n(1), "attune_cluster_shards", "some"); have != short {
				w.t.Errorf("by the metric %d shards lack a copy, want %d", have, short)
			}
		}
		require(0, "No shard lacks a copy")
		w.kill(w.n(2))
		require(2, "2 of 2 shards lack a copy")
	})
}

func TestSimCountersOutlastTheirShards(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 1, replicas: 3}, func(w *world) {
		last := make(map[string]float64)
		scrape := func(when string) {
			time.Sleep(20 * time.Second)
			metrics, err := w.request(w.n(1), "/metrics", nil, clientTimeout)
			w.must(err)
			for line := range strings.Lines(string(metrics)) {
				series, text, _ := strings.Cut(strings.TrimSpace(line), " ")
				if !strings.HasPrefix(series, "attune_") || !strings.Contains(series, "_total") {
					continue
				}
				value, _ := strconv.ParseFloat(text, 64)
				if value < last[series] {
					w.t.Errorf("%s, %s falls from %v to %v", when, series, last[series], value)
				}
				last[series] = value
			}
		}
		for range 5 {
			w.fill(w.n(1), "k", 50, "v")
		}
		scrape("at first")
		w.must(w.reshard(w.n(1), 3, 3))
		scrape("with the resharding")
		w.fill(w.n(1), "k", 200, "v")
		scrape("with writes")
		w.must(w.setReplicas(w.n(1), 1))
		scrape("when shards move away")
	})
}
