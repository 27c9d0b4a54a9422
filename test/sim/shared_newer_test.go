package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// shareOneServer makes all controllers use the server of n1.
func (w *world) shareOneServer() {
	for _, m := range w.except(w.n(1)) {
		w.setServers(m, w.n(1).servers...)
	}
	time.Sleep(5 * time.Second)
}

// To n3, the records of the values in its hot cache seem to be lost.
func TestSimRepairsSpareNewerRecords(t *testing.T) {
	test := func(w *world) {
		w.shareOneServer()
		items := w.fill(w.n(1), "k", 100, "old")
		time.Sleep(time.Second)
		w.readsWithin(time.Second, w.n(3), items, history.Hit)
		w.partition(w.n(3))
		time.Sleep(10 * time.Second)
		w.fill(w.n(1), "k", len(items), "new")
		time.Sleep(10 * time.Second)
		w.readsWithin(time.Second, w.n(2), items, history.Hit)
		w.heal()
		w.awaitValues(items, "new")
	}
	s := coldTrio
	s.tune = func(c *controller.Config) {
		if c.Name != "n3" {
			c.HotCache = 0
		}
	}
	t.Run("one shard", func(t *testing.T) { everyLevel(t, allLevels, s, test) })
	s.shards = 4
	t.Run("shards", func(t *testing.T) { everyLevel(t, outerLevels, s, test) })
}

// After its restart n3 cannot ask whether its server is shared. It replays its log, and does not know half of the keys.
func TestSimRestartInAPartitionSparesNewerRecords(t *testing.T) {
	s := coldTrio
	s.durable = true
	everyLevel(t, outerLevels, s, func(w *world) {
		w.shareOneServer()
		w.fill(w.n(1), "k", 50, "old")
		time.Sleep(time.Second)
		w.kill(w.n(3))
		w.partition(w.n(3))
		time.Sleep(10 * time.Second)
		items := w.fill(w.n(1), "k", 100, "new")
		time.Sleep(90 * time.Second)
		w.start(w.n(3))
		time.Sleep(30 * time.Second)
		w.readsWithin(time.Second, w.n(2), items, history.Hit)
	})
}

// After their restart, n1 and n2 know only each other. That they share no server says nothing about the others.
func TestSimRestartBesideOnePeerSparesNewerRecords(t *testing.T) {
	test := func(w *world) {
		w.setServers(w.n(1), w.n(3).servers...)
		time.Sleep(settling)
		items := w.fill(w.n(3), "k", 50, "old")
		time.Sleep(time.Second)
		w.kill(w.n(1), w.n(2))
		w.partition(w.n(3))
		time.Sleep(noticeWithin)
		w.fill(w.n(3), "k", len(items), "new")
		w.start(w.n(1), w.n(2))
		w.await("all are ready", w.allReady)
		time.Sleep(settling)
		w.doAll(w.n(1), history.Get, items, "") // repairs them with the values of n2
		time.Sleep(settling)
		w.readsWithin(time.Second, w.n(3), items, history.Hit)
		w.heal()
		w.awaitValues(items, "new")
	}
	s := coldTrio
	s.durable = true
	t.Run("one shard", func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
	s.shards = 2
	t.Run("shards", func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
}

// The touches of n3 are newer than the values of n1, and n3 repairs the records with the old values in its hot cache. But
// n1 touches its values later still.
func TestSimRepairsAfterATouchSpareNewerRecords(t *testing.T) {
	test := func(w *world) {
		const touch, touched = "touch KEY 900\r\n", "TOUCHED\r\n"
		items := w.fill(w.n(1), "k", 60, "old")
		w.readsWithin(time.Second, w.n(3), items, history.Hit)
		w.partition(w.n(3))
		time.Sleep(5 * time.Second)
		w.fill(w.n(1), "k", len(items), "new")
		w.sayEach(w.n(3), items, touch, touched)
		w.sayEach(w.n(1), items, touch, touched)
		time.Sleep(time.Minute) // for an audit
		w.readsWithin(time.Second, w.n(2), items, history.Hit)
		w.heal()
		w.awaitValues(items, "new")
	}
	s := coldTrio
	s.sharers = 3
	s.tune = func(c *controller.Config) {
		if c.Name != "n3" {
			c.HotCache = 0
		}
	}
	t.Run("one shard", func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
	s.shards = 2
	t.Run("shards", func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
}
