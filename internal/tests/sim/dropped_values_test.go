package sim

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/loss"
	"github.com/attunekv/attune/internal/tests/simcache"
	"github.com/attunekv/attune/replica"
)

// noteLastRecords is called before a machine without data-dir is killed. Its servers keep their records, but its index ends
// with it. So the kill destroys the copies that no server of a peer has.
func (j *judge) noteLastRecords(m *machine) {
	for _, h := range j.running(func(h *holder) bool { return h.machine == m }) {
		peers := slices.DeleteFunc(j.replicasOf(h), func(peer *holder) bool { return peer == h })
		var versions []*versionLedger
		j.mu.Lock()
		for _, it := range h.shard.items {
			versions = slices.AppendSeq(versions, maps.Values(it.versions))
		}
		j.mu.Unlock()
		for _, v := range versions {
			hasRecord := func(at *holder) bool { return v.serverWith(at.servers) != nil }
			if hasRecord(h) && !slices.ContainsFunc(peers, hasRecord) {
				j.mu.Lock()
				v.lackedAtKill = peers
				j.mu.Unlock()
			}
		}
	}
}

// keyVersion is a version of a key.
type keyVersion struct {
	hash    attune.KeyHash
	version attune.Version
}

// noteDrop records that a replica has left a value that its servers did not take to its peers.
func (w witness) noteDrop(hash attune.KeyHash, version attune.Version) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.dropped == nil {
		w.dropped = make(map[keyVersion]bool)
	}
	w.dropped[keyVersion{hash, version}] = true
}

// noteStoredRecord is [simcache.Options.Stored]. A drop ends when the replica's server has the record.
func (l *ledger) noteStoredRecord(s *simcache.Server, name string, record []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	it := l.byName[name]
	if it == nil {
		return
	}
	for _, h := range l.holders {
		if len(h.dropped) == 0 || !slices.Contains(h.servers, s) {
			continue
		}
		for _, v := range it.versions {
			if v.stored == versionOfRecord(record) {
				delete(h.dropped, keyVersion{it.key.Hash, v.version})
			}
		}
	}
}

// wasLeftToKilledLocked reports whether a kill has destroyed the only record of v, because each peer had dropped that value.
func (v *versionLedger) wasLeftToKilledLocked() bool {
	neverDropped := func(peer *holder) bool {
		for _, same := range v.versions { // a touch has the record of an earlier version
			if same.stored == v.stored && peer.dropped[keyVersion{v.key.Hash, same.version}] {
				return false
			}
		}
		return true
	}
	return len(v.lackedAtKill) > 0 && !slices.ContainsFunc(v.lackedAtKill, neverDropped)
}

// A value that is written while the server of one of two replicas is down has one copy. The loss of that copy is reported,
// and the judge accepts it. It does not accept the loss of a value that both servers had.
func TestSimValuesForADeadServerEndWithTheOtherReplica(t *testing.T) {
	cluster := coldTrio
	cluster.level, cluster.shards, cluster.replicas, cluster.keyspaces = sequential, 2, 2, "k: shards=1"
	cluster.replaceAfter = shortReplace
	judged(t, cluster, func(s *story, _ witness) {
		holders := s.holdersOfLastShard()
		survivor, victim := holders[0], holders[1]
		server := survivor.servers[0]
		server.FailKeys("k:late")
		early, late := s.fill(survivor, "k:early", 5, "v"), s.fill(survivor, "k:late", 5, "v")
		time.Sleep(2 * time.Second)
		s.kill(victim)
		time.Sleep(3 * shortReplace)
		server.FailKeys("")
		s.start(victim)
		s.awaitHealthy()
		s.awaitFilled()
		s.must(s.have(early, "v"))
		s.must(s.have(late, ""))
		if s.lossReports(loss.Backend) == 0 {
			s.t.Error("the loss is not reported")
		}
		if all := s.objections(); len(all) > 0 {
			s.t.Fatalf("objections: %+v", all)
		}

		replicas := s.judge.running(func(h *holder) bool {
			_, version := h.item(early[0])
			return version != 0
		})
		loseValues(s.machines...) // as if a controller had deleted the records
		witness{s.judge, replicas[0]}.propose(early[0], replica.LostEverywhere)
		if all := s.objections(); len(all) != 1 || all[0].rule != notDestroyed {
			s.t.Errorf("objections: %+v", all)
		}
	})
}

// A value that a server has refused is no excuse for the loss of other values, or for its own loss after the backfill.
func TestSimJudgeExcusesOnlyTheValuesThatWereDropped(t *testing.T) {
	cluster := coldTrio
	cluster.level, cluster.shards, cluster.replicas, cluster.keyspaces = sequential, 2, 2, "k: shards=1"
	cluster.replaceAfter = shortReplace
	judged(t, cluster, func(s *story, _ witness) {
		holders := s.holdersOfLastShard()
		survivor, victim := holders[0], holders[1]
		server := survivor.servers[0]
		server.FailKeys("k:backfilled")
		items := s.fill(survivor, "k:backfilled", 1, "v")
		time.Sleep(3 * time.Second)
		server.FailKeys("")
		s.awaitFilled()
		items = append(items, s.fill(survivor, "k:stored", 5, "v")...)
		time.Sleep(2 * time.Second)
		loseValues(survivor) // as if its controller had deleted the records
		s.kill(victim)
		time.Sleep(3 * shortReplace)
		s.start(victim)
		s.awaitHealthy()
		s.awaitFilled()
		s.must(s.have(items, ""))
		for _, key := range items {
			if !slices.ContainsFunc(s.objections(), func(o objection) bool { return o.rule == notDestroyed && o.key == key }) {
				s.t.Error("the judge accepts the loss of", key)
			}
		}
	})
}
