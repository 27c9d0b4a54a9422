package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/lab/history"
)

// n1 drops the values that its server does not take, as its peers have them. So these must not give up their replicas.
func TestSimRetiringReplicaPassesItsValues(t *testing.T) {
	s := coldTrio
	s.shards = 3
	everyLevel(t, outerLevels, s, func(w *world) {
		server := w.n(1).servers[0]
		server.Kill()
		items := w.fill(w.n(2), "item", w.forEveryShard(), "v")
		w.must(w.setReplicas(w.n(1), 1))
		time.Sleep(20 * time.Second)
		server.Restart()
		w.awaitHealthy()
		w.awaitFilled()
		w.must(w.have(items, "v"))
	})
}

// A replica that is cut off from the map cannot know whether its shard has got other members, which may have the values.
func TestSimReplicaWithAnOldMapGivesUpNoValue(t *testing.T) {
	s := coldTrio
	s.shards, s.replicas = 3, 1
	everyLevel(t, gossipLevels[1:], s, func(w *world) {
		w.fill(w.n(1), "item", w.forEveryShard(), "v")
		w.partition(w.n(1))
		time.Sleep(7 * time.Second)
		w.n(1).servers[0].Flush()
		time.Sleep(5 * time.Second)
		if w.lossReports(loss.Backend) > 0 {
			w.t.Error("items were evicted during the partition")
		}
		w.heal()
		w.awaitHealthy()
		w.awaitFilled()
		if w.lossReports(loss.Backend) == 0 {
			w.t.Error("the loss is not reported afterwards")
		}
	})
}

// The map has given up the replicas of n2, which still takes writes. n1 must not sweep their records from the shared server.
func TestSimSweepSparesAPeerThatWasReplaced(t *testing.T) {
	s := coldTrio
	s.shards, s.sharers, s.replaceAfter = 2, 2, shortReplace
	everyLevel(t, gossipLevels[1:], s, func(w *world) {
		w.awaitSharing(w.n(1), "n2")
		w.partition(w.n(2))
		time.Sleep(3 * shortReplace)
		items := w.fill(w.n(2), "item", w.forEveryShard(), "v")
		w.must(w.setReplicas(w.n(1), 1))
		time.Sleep(10 * time.Second)
		w.readsWithin(time.Second, w.n(2), items, history.Hit)
	})
}

// One of two Raft replicas is replaced after a few seconds of silence. It may still have the only copy of a value.
func TestSimReplacedReplicaBringsItsValuesBack(t *testing.T) {
	s := coldTrio
	s.shards, s.replicas, s.keyspaces = 2, 2, "k: shards=1 eviction=none"
	lose := func(w *world) (items []string, survivor *machine) {
		items = w.fill(w.n(1), "k:", 20, "v")
		time.Sleep(time.Second)
		holders := w.holdersOfLastShard()
		w.partition(holders[1])
		holders[0].servers[0].Flush()
		time.Sleep(20 * time.Second)
		w.fill(holders[0], "k:new", 1, "v")
		return items, holders[0]
	}
	t.Run("it returns", func(t *testing.T) {
		everyLevel(t, orderedLevels, s, func(w *world) {
			items, survivor := lose(w)
			w.getsAre(history.Unknown, survivor, items)
			w.heal()
			w.awaitHealthy()
			w.awaitFilled()
			w.must(w.have(items, "v"))
			w.reportedNoLostValues()
		})
	})
	t.Run("it stays away", func(t *testing.T) {
		everyLevel(t, orderedLevels[:1], s, func(w *world) {
			items, survivor := lose(w)
			w.getsAre(history.Unknown, survivor, items)
			time.Sleep(10 * time.Minute)
			w.readsWithin(time.Second, survivor, items, history.Miss)
		})
	})
	t.Run("a cache gives up what is read", func(t *testing.T) {
		cache := s
		cache.keyspaces = "k: shards=1"
		everyLevel(t, orderedLevels[:1], cache, func(w *world) {
			items, survivor := lose(w)
			w.getsAre(history.Miss, survivor, items[:10])
			w.heal()
			w.awaitHealthy()
			w.awaitFilled()
			w.must(w.have(items[10:], "v"))
		})
	})
}

// One of two Raft replicas stops while the server of the other is dead. It announces that, but has the only copies.
func TestSimStoppedReplicaBringsItsValuesBack(t *testing.T) {
	s := coldTrio
	s.shards, s.replicas, s.keyspaces, s.durable = 2, 2, "k: shards=1 eviction=none", true
	everyLevel(t, orderedLevels[1:], s, func(w *world) {
		items := w.fill(w.n(1), "k:", 20, "v")
		time.Sleep(10 * time.Minute) // the wait must count from the stop, and not from the start of the survivor
		holders := w.holdersOfLastShard()
		holders[0].servers[0].Kill()
		w.must(w.stop(holders[1]))
		time.Sleep(10 * time.Second)
		holders[0].servers[0].Restart()
		time.Sleep(10 * time.Second)
		w.start(holders[1])
		w.awaitHealthy()
		w.awaitFilled()
		w.must(w.have(items, "v"))
		w.reportedNoLostValues()
	})
}

// The leader drops a value that its server does not take, as the follower has it. That is killed before another entry
// records the commit on its disk, and is replaced. So no leader will ever tell it of the commit again.
func TestSimReplacedReplicaKnowsItsLastValue(t *testing.T) {
	s := coldTrio
	s.shards, s.replicas, s.keyspaces, s.durable = 2, 2, "k: shards=1", true
	everyLevel(t, orderedLevels, s, func(w *world) {
		holders := w.holdersOfLastShard()
		holders[0].servers[0].Kill()
		items := w.fill(holders[0], "k:", 1, "v")
		time.Sleep(300 * time.Millisecond)
		w.kill(holders[1])
		time.Sleep(10 * time.Second)
		holders[0].servers[0].Restart()
		time.Sleep(5 * time.Second)
		w.start(holders[1])
		w.awaitHealthy()
		w.awaitFilled()
		w.must(w.have(items, "v"))
	})
}

// Nor can a replica whose map is from its disk.
func TestSimRestartedReplicaGivesUpNoValueByItsOldMap(t *testing.T) {
	s := coldTrio
	s.shards, s.replicas, s.durable = 3, 1, true
	everyLevel(t, gossipLevels[1:], s, func(w *world) {
		w.fill(w.n(1), "item", w.forEveryShard(), "v")
		time.Sleep(time.Second)
		w.must(w.stop(w.n(1)))
		w.partition(w.n(1))
		w.start(w.n(1))
		time.Sleep(time.Second) // it writes the values of its journal again
		w.n(1).servers[0].Flush()
		time.Sleep(10 * time.Second)
		if w.lossReports(loss.Backend) > 0 {
			w.t.Error("items were evicted during the partition")
		}
		w.heal()
		w.awaitHealthy()
		w.awaitFilled()
		if w.lossReports(loss.Backend) == 0 {
			w.t.Error("the loss is not reported afterwards")
		}
	})
}
