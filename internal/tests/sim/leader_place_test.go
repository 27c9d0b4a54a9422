package sim

import (
	"sync"
	"testing"
	"time"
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
		adding.Go(func() { failed = w.addFor(turns*turn, w.machines...) })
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
