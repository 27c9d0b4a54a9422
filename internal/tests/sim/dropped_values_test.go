package sim

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/loss"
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
				v.leftToKilled = true
				j.mu.Unlock()
			}
		}
	}
}

// hasDroppedValues reports whether a replica of the shard of h has left values that its servers refused to a peer.
func (j *judge) hasDroppedValues(h *holder) bool {
	j.mu.Lock()
	holders := slices.Clone(j.holders)
	j.mu.Unlock()
	return slices.ContainsFunc(holders, func(other *holder) bool {
		return other.shard == h.shard && other.replica.Values.Queue().Lost() > 0
	})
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
