package sim

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

func TestSimLeaderWithSlowLinksHandsOverForGood(t *testing.T) {
	leaderLayouts(t, nil, func(w *world) {
		far := w.busiestLeader()
		led := shardsLedBy(far)
		clients := w.startSteadyClients(w.startProxies()[:1])
		w.moveAway(20*time.Millisecond, far)
		w.longestWait(clients)
		requireNoLead := func(when string) {
			for range 150 {
				if n := shardsLedBy(far); n > 0 {
					w.t.Fatalf("%s, %v leads %d of its %d groups", when, far, n, led)
				}
				time.Sleep(500 * time.Millisecond)
			}
		}
		requireNoLead("after 10 s")
		w.restart(far)
		requireNoLead("after a restart")
		w.net.SetDistance(nil)
		time.Sleep(70 * time.Second)
		if w.sharded() && shardsLedBy(far) < w.shards/len(w.machines) {
			w.t.Errorf("with fast links, it leads only %d shards", shardsLedBy(far))
		}
	})
}

// On machines that are short of CPU, each disk looks slow now and then.
func TestSimDisksThatAreSlowInTurnMoveFewLeaders(t *testing.T) {
	leaderLayouts(t, nil, func(w *world) {
		const turns, turn = 12, 8 * time.Second
		changes := w.leaderChanges()
		var failed int64
		var adding sync.WaitGroup
		adding.Go(func() {
			if w.sharded() {
				failed = w.addFor(turns*turn, w.machines...)
				return
			}
			// At a single log, so many adds would fail, and then its leader must move. So each waits for the last.
			for end := time.Now().Add(turns * turn); time.Now().Before(end); {
				failed += w.addFor(time.Millisecond, w.n(1))
			}
		})
		for i := range turns {
			slow := w.machines[i%len(w.machines)]
			slow.disk.delay.Store(int64(300 * time.Millisecond))
			time.Sleep(turn / 2)
			slow.disk.delay.Store(0)
			time.Sleep(turn / 2)
		}
		adding.Wait()
		w.t.Logf("%d changes of leaders, %d failed adds", changes(), failed)
		groups := w.shards + 1
		if changes() > 2*groups {
			w.t.Error("each group may move only twice, as all disks have then been slow")
		}
	})
}

// Shared storage can make all disks slow for a moment.
func TestSimLeaderWhoseWritesFailYieldsToAPeerThatWasSlow(t *testing.T) {
	leaderLayouts(t, nil, func(w *world) {
		leader := w.mostNeeded()
		for _, m := range w.machines {
			m.disk.delay.Store(int64(300 * time.Millisecond))
		}
		w.addFor(4*time.Second, w.machines...)
		for _, m := range w.except(leader) {
			m.disk.delay.Store(0)
		}
		leader.disk.delay.Store(int64(700 * time.Millisecond))
		w.addFor(20*time.Second, w.except(leader)...) // a disk counts as slow for 10 s more
		if failed := w.addFor(10*time.Second, w.except(leader)...); failed > 0 {
			w.t.Errorf("%d adds have failed", failed)
		}
		leader.disk.delay.Store(0)
	})
}

func TestSimShortPauseWithSlowSyncsFailsNoWrite(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, durable: true}, func(w *world) {
		leader := w.mostNeeded()
		for _, m := range w.machines {
			m.disk.delay.Store(int64(100 * time.Millisecond))
		}
		var failed int64
		var adding sync.WaitGroup
		adding.Go(func() { failed = w.addFor(12*time.Second, w.except(leader)...) })
		time.Sleep(8 * time.Second)
		w.freeze(leader)
		time.Sleep(350 * time.Millisecond)
		w.heal()
		adding.Wait()
		if failed > 0 {
			w.t.Errorf("%d adds have failed", failed)
		}
	})
}

// A change of the commit index alone is not written, so it says nothing about the disk.
func TestSimShortPauseWithSlowSyncsMovesNoIdleLeader(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 3, durable: true}, func(w *world) {
		time.Sleep(10 * time.Second)
		leader, changes := w.mostNeeded(), w.leaderChanges()
		for _, m := range w.machines {
			m.disk.delay.Store(int64(100 * time.Millisecond))
		}
		w.addFor(2*time.Second, w.except(leader)...)
		time.Sleep(time.Second)
		w.freeze(leader)
		time.Sleep(500 * time.Millisecond)
		w.heal()
		time.Sleep(2 * time.Second)
		if changes() > 0 {
			w.t.Error("the leader was replaced")
		}
	})
}

func TestSimOneSlowSyncDelaysNoFailover(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 3, durable: true}, func(w *world) {
		time.Sleep(10 * time.Second)
		leader := w.mostNeeded()
		followers := w.except(leader)
		w.addFor(time.Second, leader)
		for _, m := range followers {
			m.disk.delay.Store(int64(100 * time.Millisecond))
		}
		w.tasks.Go(func() { w.addFor(time.Millisecond, leader) })
		time.Sleep(50 * time.Millisecond)
		w.freeze(leader)
		for _, m := range followers {
			m.disk.delay.Store(0)
		}
		time.Sleep(450 * time.Millisecond)
		if shardsLedBy(followers[0])+shardsLedBy(followers[1]) == 0 {
			w.t.Error("the silent leader has no successor")
		}
		w.heal()
	})
}

// From the third turn on, the only fast disk has been slow a moment ago.
func TestSimPastOfItsPeersDelaysNoLeaderWhoseWritesFail(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 3, durable: true}, func(w *world) {
		time.Sleep(10 * time.Second)
		const ms = time.Millisecond
		for turn, delay := range []time.Duration{700 * ms, 700 * ms, 700 * ms, 300 * ms} {
			slow := w.mostNeeded()
			slow.disk.delay.Store(int64(delay))
			var adding sync.WaitGroup
			adding.Go(func() { w.addFor(20*time.Second, w.machines...) })
			limit := 4700 * ms // three writes, a transfer, and the write in which it learns of that
			if delay < 700*ms {
				limit = 6500 * ms // only failed writes show that it is too slow, and peers get 2 s to report their disks
			}
			time.Sleep(limit)
			if shardsLedBy(slow) > 0 {
				w.t.Errorf("in turn %d, %v still leads", turn, slow)
			}
			adding.Wait()
			slow.disk.delay.Store(0)
		}
	})
}

// While items expire, the leader writes its log although no client writes.
func TestSimLeaderWhoseReadsFailYieldsToAPeerThatWasSlow(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 3, durable: true}, func(w *world) {
		leader := w.mostNeeded()
		w.do(leader, history.Op{Kind: history.Set, Key: "k", Value: "v", TTL: 3600})
		for i := range 3 { // three expire in each second
			for ttl := 1; ttl <= 30; ttl++ {
				w.must(w.pipeline(leader).ask(fmt.Sprintf("set brief%d-%d 0 %[2]d 1\r\nv\r\n", i, ttl), "STORED\r\n"))
			}
			time.Sleep(300 * time.Millisecond)
		}
		for _, m := range w.machines {
			m.disk.delay.Store(int64(300 * time.Millisecond))
		}
		time.Sleep(4 * time.Second)
		for _, m := range w.machines {
			m.disk.delay.Store(0)
		}
		time.Sleep(12 * time.Second) // a disk counts as slow for 10 s more
		leader.disk.delay.Store(int64(700 * time.Millisecond))
		time.Sleep(7 * time.Second)
		for _, m := range w.except(leader) {
			if out := w.do(m, history.Op{Kind: history.Get, Key: "k"}); out.Value != "v" {
				w.t.Errorf("get at %v: %v", m, out)
			}
		}
		if shardsLedBy(leader) > 0 {
			w.t.Error("the slow controller still leads")
		}
		leader.disk.delay.Store(0)
	})
}
