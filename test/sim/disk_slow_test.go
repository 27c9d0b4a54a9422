package sim

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// slowShapes runs a test with one shard, and with several of which each controller forwards some.
func slowShapes(t *testing.T, test func(w *world)) {
	t.Run("one shard", func(t *testing.T) { everyLevel(t, allLevels, shape{controllers: 3, durable: true}, test) })
	t.Run("shards", func(t *testing.T) { everyLevel(t, outerLevels, shape{controllers: 4, shards: 4, durable: true}, test) })
}

// addFor adds new keys at some controllers for a while, and returns how many commands have failed.
// They overlap, so that a command also waits for the write of an earlier one.
func (w *world) addFor(period time.Duration, at ...*machine) int64 {
	var failed atomic.Int64
	var adding sync.WaitGroup
	for i, end := 0, time.Now().Add(period); time.Now().Before(end); i++ {
		add := history.Op{Kind: history.Add, Key: fmt.Sprint(time.Now().UnixNano()), Value: "v"}
		adding.Go(func() {
			if w.do(at[i%len(at)], add).Status != history.Stored {
				failed.Add(1)
			}
		})
		time.Sleep(50 * time.Millisecond)
	}
	adding.Wait()
	return failed.Load()
}

func TestSimSlowDiskYieldsToItsPeers(t *testing.T) {
	slowShapes(t, func(w *world) {
		slow := w.mostNeeded()
		slow.disk.delay.Store(int64(700 * time.Millisecond))
		if w.gossips() {
			slow.disk.delay.Store(int64(1200 * time.Millisecond))
		}
		if w.addFor(12*time.Second, w.except(slow)...) == 0 {
			w.t.Error("no add has failed at first, so nothing was tested")
		}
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
