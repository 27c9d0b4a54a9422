package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/tools/history"
)

// slowShapes runs a test with one shard, and with several of which each controller forwards some.
func slowShapes(t *testing.T, test func(w *world)) {
	t.Run("one shard", func(t *testing.T) { everyLevel(t, allLevels, shape{controllers: 3, durable: true}, test) })
	t.Run("shards", func(t *testing.T) { everyLevel(t, outerLevels, shape{controllers: 4, shards: 4, durable: true}, test) })
}

// addFor adds new keys at some controllers for a while, and returns how many commands have failed.
func (w *world) addFor(period time.Duration, at ...*machine) (failed int) {
	for i, end := 0, time.Now().Add(period); time.Now().Before(end); i++ {
		added := keys(fmt.Sprint(time.Now().UnixNano(), "-"), 8)
		failed += len(added) - len(having(history.Stored, w.doAll(at[i%len(at)], history.Add, added, "v")))
		time.Sleep(200 * time.Millisecond)
	}
	return failed
}

func TestSimSlowDiskYieldsToItsPeers(t *testing.T) {
	slowShapes(t, func(w *world) {
		slow := w.mostNeeded()
		slow.disk.delay.Store(int64(700 * time.Millisecond))
		if w.gossips() {
			slow.disk.delay.Store(int64(1200 * time.Millisecond))
		}
		w.addFor(12*time.Second, w.except(slow)...)
		for _, when := range []string{"under load", "after an idle time"} {
			if failed := w.addFor(12*time.Second, w.except(slow)...); failed > 0 {
				w.t.Errorf("%s, %d adds fail at healthy controllers", when, failed)
			}
			time.Sleep(20 * time.Second)
		}
		if err := w.ready(slow); !strings.Contains(fmt.Sprint(err), "the disk is slow") {
			w.t.Errorf("/readyz says %v", err)
		}
		if page, _ := w.request(w.except(slow)[0], "/api/health", nil, clientTimeout); !strings.Contains(string(page), slow.name+" has a slow disk") {
			w.t.Errorf("a peer says %s", page)
		}
		slow.disk.delay.Store(int64(300 * time.Millisecond)) // so that its own commands succeed
		if twice := w.grantedTwice(keys("lock", 30), w.machines...); len(twice) > 0 {
			w.t.Errorf("granted twice: %v", twice)
		}
		w.mendDisk(slow)
		w.awaitHealthy()
		w.awaitProblems("")
	})
}

func TestSimAllDisksSlowChangeNothing(t *testing.T) {
	slowShapes(t, func(w *world) {
		time.Sleep(10 * time.Second) // until the leaders are in their places
		elections := w.journal.count("raft state changed")
		for i, m := range w.machines {
			m.disk.delay.Store(int64(time.Duration(260+20*i) * time.Millisecond))
		}
		w.addFor(30*time.Second, w.machines...)
		time.Sleep(20 * time.Second)
		w.must(w.allReady())
		if n := w.journal.count("the disk is slow"); n != len(w.machines) {
			w.t.Errorf("%d reports of slow disks", n)
		}
		if n := w.journal.count("raft state changed") - elections; n > 0 {
			w.t.Errorf("%d changes of roles", n)
		}
		for _, m := range w.machines {
			w.mendDisk(m)
		}
	})
}
