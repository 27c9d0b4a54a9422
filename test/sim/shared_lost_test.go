package sim

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simcache"
)

// noteReplacedRecordLocked is called when a server stores the record of a version. If that replaces the newer record of an
// expelled controller, the value is lost with the other writes that its peers never received.
func (j *judge) noteReplacedRecordLocked(s *simcache.Server, it *itemLedger, version attune.Version) {
	replaced := it.records[s]
	it.records[s] = version
	holders := it.spreads[replaced].holders
	if replaced <= version || len(holders) == 0 {
		return
	}
	origin := holders[0]
	hasGivenUp := func(h *holder) bool {
		sharesRecord := h.runsLocked() && h.shard == origin.shard && slices.Contains(h.servers, s)
		return sharesRecord && !slices.Contains(holders, h) && replaced <= h.replica.Index.Collected() // takes no lock
	}
	mayBeExpelled := origin.level >= causal && witness{j, origin}.mayBeReplaced(origin)
	if !mayBeExpelled || !slices.ContainsFunc(j.holders, hasGivenUp) {
		return
	}
	for _, v := range it.versions {
		if v.stored == replaced {
			v.lostBy = append(v.lostBy, s)
		}
	}
}

// n3 writes to a shared server while it is cut off, and its peers write older records back.
func TestSimExcuseOfTheRecordOfAnExpelledController(t *testing.T) {
	cluster := coldTrio
	cluster.level, cluster.sharers, cluster.tombstoneMaxAge = eventual, 3, time.Minute
	judged(t, cluster, func(s *story, n1 witness) {
		server, older := s.n(1).servers[0], make(map[string][]byte)
		for _, key := range []string{"replicated", "too-soon", "below-horizon", "above-horizon", "deleted"} {
			s.execute(s.n(1), history.Set, key)
			older[key] = server.Value(key)
		}
		n3 := s.witnessAt(s.n(3))
		acceptsOlder := func(key string) bool {
			s.judge.noteStoredRecord(server, key, older[key])
			return s.acceptsLoss(n3.holder, key)
		}
		s.execute(s.n(3), history.Set, "replicated")
		s.split(s.n(3))
		s.execute(s.n(3), history.Set, "too-soon")
		s.execute(s.n(3), history.Set, "below-horizon")
		s.execute(s.n(1), history.Delete, "deleted")
		s.rejects("an older record before the expulsion", acceptsOlder("too-soon"))

		_, version := n3.item("below-horizon")
		s.await("the horizon of n1 passes the set", func() error {
			if horizon := n1.replica.Index.Collected(); horizon < version {
				return fmt.Errorf("it is %d", horizon)
			}
			return nil
		})
		s.execute(s.n(3), history.Set, "above-horizon")
		s.excuses("an older record after it", acceptsOlder("below-horizon"))
		s.rejects("the same for a set above the horizon", acceptsOlder("above-horizon"))
		s.rejects("the same for a set that the peers have", acceptsOlder("replicated"))
	})
}

// n1 deletes records from a shared server while it is cut off, and dies. These values are lost, even if a later set is on its way to
// the replica that notices it.
func TestSimExcuseOfARecordThatALostDeleteHasRemoved(t *testing.T) {
	cluster := coldTrio
	cluster.level, cluster.sharers = causal, 3
	judged(t, cluster, func(s *story, _ witness) {
		for _, key := range []string{"deleted", "deleted-and-set", "set", "renewed"} {
			s.execute(s.n(2), history.Set, key)
		}
		s.began = s.load.now()
		s.split(s.n(1))
		s.execute(s.n(1), history.Delete, "deleted")
		s.execute(s.n(1), history.Delete, "deleted-and-set")
		s.execute(s.n(1), history.Delete, "renewed")
		s.kill(s.n(1))
		s.crashed = s.load.now()
		s.execute(s.n(2), history.Set, "renewed")
		s.split(s.n(2))
		s.execute(s.n(3), history.Set, "renewed")
		s.execute(s.n(3), history.Set, "deleted-and-set")
		s.execute(s.n(3), history.Set, "set")
		s.excuseEpisode()
		n2 := s.witnessAt(s.n(2)).holder
		s.excuses("a lost delete", s.acceptsLoss(n2, "deleted"))
		s.excuses("a lost delete before a set", s.acceptsLoss(n2, "deleted-and-set"))
		s.rejects("a set that is not lost", s.acceptsLoss(n2, "set"))
		s.rejects("a lost delete that is older than the value", s.acceptsLoss(n2, "renewed"))
	})
}

// n1 overwrites records on the server that it shares with n2, and dies before a peer has these changes. The server must get
// the older values back from n3.
func TestSimRepairsReplaceRecordsOfLostWrites(t *testing.T) {
	test := func(w *world) {
		items := w.fill(w.n(1), "k", 20, "kept")
		time.Sleep(5 * time.Second)
		w.partition(w.n(1))
		w.fill(w.n(1), "k", len(items), "lost")
		time.Sleep(5 * time.Second)
		w.kill(w.n(1))
		time.Sleep(10 * time.Second) // the cut holds frames until it has broken the connections
		w.heal()
		w.start(w.n(1))
		w.awaitHealthy()
		server := w.n(1).servers[0]
		w.await("the records are replaced", func() error {
			for _, name := range server.Keys() {
				if bytes.HasSuffix(server.Value(name), []byte("lost")) {
					return fmt.Errorf("%s has the lost value", name)
				}
			}
			return nil
		})
		w.awaitFilled()
		w.must(w.have(items, "kept"))
	}
	s := coldTrio
	s.sharers = 2
	t.Run("one shard", func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
	sharded := s
	sharded.shards = 2
	t.Run("shards", func(t *testing.T) { everyLevel(t, gossipLevels, sharded, test) })
}
