package sim

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/test/simcache"
)

// replicasAt returns the running replicas of a machine.
func (j *judge) replicasAt(m *machine) []*holder {
	return j.running(func(h *holder) bool { return h.machine == m })
}

// noteLastRecords is called with replicas without data-dir that end without a handover. Their servers keep their records,
// but their indexes end with them. So that destroys the copies that no server of a peer has.
func (j *judge) noteLastRecords(ending []*holder) {
	for _, h := range ending {
		peers := slices.DeleteFunc(j.replicasOf(h), func(peer *holder) bool { return peer == h })
		var versions []*versionLedger
		j.mu.Lock()
		for _, it := range h.shard.items {
			versions = slices.AppendSeq(versions, maps.Values(it.versions))
		}
		j.mu.Unlock()
		for _, v := range versions {
			hasRecord := func(at *holder) bool { return v.serverWith(at.servers) != nil }
			if !hasRecord(h) || slices.ContainsFunc(peers, hasRecord) {
				continue
			}
			j.mu.Lock()
			v.lackedAtKill = peers
			j.mu.Unlock()
			for _, peer := range peers {
				if j.couldNotReceive(peer, v) { // it lacks the value through no fault of its own, as after a drop
					witness{j, peer}.noteDrop(v.key.Hash, v.version)
				}
			}
		}
	}
}

// couldNotReceive reports whether the value of v has not reached a replica that has an outage, or is newer than that value.
// A minute without any outage would have been enough to receive it.
func (j *judge) couldNotReceive(h *holder, v *versionLedger) bool {
	isOut := j.outages.recent(func(o outage) bool { return o.machine == h.machine })
	j.mu.Lock()
	applied := slices.Contains(v.spreads[v.stored].holders, h)
	isNew := h.opened.After(v.written)
	j.mu.Unlock()
	since := v.written
	if isNew {
		since = h.opened
	}
	hadNoChance := (isOut || isNew) && j.outages.longestCalm(since) < time.Minute
	return hadNoChance && !applied && h.replica.InspectIndex(v.key).Item.Version < v.stored // a copied state reports no changes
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
func (j *judge) noteStoredRecord(s *simcache.Server, name string, record []byte) {
	j.mu.Lock()
	defer j.mu.Unlock()
	it := j.byName[name]
	if it == nil {
		return
	}
	j.noteReplacedRecordLocked(s, it, versionOfRecord(record))
	for _, h := range j.holders {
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

// wasLeftToKilledLocked reports whether the end of a replica has destroyed the only record of v, because each peer had dropped
// that value, or could not receive it.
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

// acceptsLoss reports whether the judge would accept that the copies of a key's value at a replica are destroyed.
func (s *story) acceptsLoss(h *holder, key string) bool {
	s.t.Helper()
	hash, version := h.item(key)
	at := witness{s.judge, h}
	v := at.find(hash, version)
	if v == nil {
		s.t.Fatalf("%v has no item %s", h.machine, key)
	}
	before := len(s.objections())
	at.requireDestroyed(v)
	return len(s.objections()) == before
}

// replicaOf returns the replica at a machine that has a key.
func (s *story) replicaOf(m *machine, key string) *holder {
	replicas := s.judge.replicasAt(m)
	return replicas[slices.IndexFunc(replicas, func(h *holder) bool {
		_, version := h.item(key)
		return version != 0
	})]
}

// n3 is cut off, and the server of n2 refuses values. So the kill of n1 takes the only copy of what is written meanwhile.
func TestSimExcuseOfAKillBesideAPeerThatIsCutOff(t *testing.T) {
	for _, level := range outerLevels {
		t.Run(level.String(), func(t *testing.T) {
			cluster := coldTrio
			cluster.level = level
			judged(t, cluster, func(s *story, _ witness) {
				n1, n2, n3 := s.n(1), s.n(2), s.n(3)
				n2.servers[0].FailKeys("refused")
				s.fill(n1, "refused-early", 1, "v")
				s.split(n3)
				time.Sleep(settling)
				s.fill(n1, "refused-late", 2, "v")
				s.fill(n1, "stored", 1, "v")
				time.Sleep(2 * time.Second)
				n2.servers[0].Lose("stored0") // as if their controllers had deleted the records
				n3.servers[0].Lose("refused-early0")
				record := n1.servers[0].Value("refused-late1")
				s.kill(n1)
				s.judge.noteStoredRecord(n3.servers[0], "refused-late1", record)

				at := s.replicaOf(n2, "stored0")
				s.excuses("a value that n2 has dropped, and n3 has missed", s.acceptsLoss(at, "refused-late0"))
				s.rejects("one that n3 has stored after the kill", s.acceptsLoss(at, "refused-late1"))
				s.rejects("one that n3 had before the cut", s.acceptsLoss(at, "refused-early0"))
				s.rejects("one that n2 has stored", s.acceptsLoss(at, "stored0"))
			})
		})
	}
}

// A shard gets a new replica just before another one ends. Only the new replica has a reason to lack an earlier write.
func TestSimExcuseOfAReplicaThatIsNewerThanAValue(t *testing.T) {
	judgedTrio(t, func(s *story, n1 witness) {
		s.fill(s.n(1), "copied", 1, "v")
		copied := *n1.find(n1.item("copied0"))
		missed := versionLedger{itemLedger: &itemLedger{key: attune.Key{Text: []byte("missed")}}, stored: copied.stored}
		mayLack := func(v versionLedger, sinceOpening time.Duration) bool {
			v.written = n1.opened.Add(sinceOpening)
			return s.judge.couldNotReceive(n1.holder, &v)
		}
		s.excuses("a write before the replica was opened", mayLack(missed, -time.Millisecond))
		s.rejects("a write after that", mayLack(missed, time.Millisecond))
		s.rejects("an earlier write that it has copied", mayLack(copied, -time.Millisecond))
		time.Sleep(2 * time.Minute)
		s.rejects("an earlier write that it has had time to copy", mayLack(missed, -time.Millisecond))
		s.split(s.n(1))
		s.rejects("a write long before its outage", mayLack(missed, time.Millisecond))
		s.excuses("a write just before its outage", mayLack(missed, time.Since(n1.opened)-time.Millisecond))
	})
}

// The server of the only peer takes no values, so that a controller without data-dir stops before that peer has its values.
func TestSimExcuseOfAFailedHandover(t *testing.T) {
	for name, fails := range map[string]bool{"failed": true, "complete": false} {
		t.Run(name, func(t *testing.T) {
			cluster := coldTrio
			cluster.level, cluster.shards, cluster.replicas, cluster.keyspaces = causal, 2, 2, "k: shards=1"
			judged(t, cluster, func(s *story, _ witness) {
				holders := s.holdersOfLastShard()
				survivor, leaver := holders[0], holders[1]
				server := survivor.servers[0]
				s.fill(leaver, "k:stored", 1, "v")
				at := s.replicaOf(survivor, "k:stored0")
				server.FailKeys("k:dropped")
				s.disturbed = true
				s.fill(leaver, "k:dropped", 1, "v")
				time.Sleep(3 * time.Second)
				server.Lose(at.recordName("k:stored0")) // as if its controller had deleted the record
				if !fails {
					server.FailKeys("")
				}
				s.stopInOrder(leaver)
				loseValues(survivor)
				if accepted := s.acceptsLoss(at, "k:dropped0"); accepted != fails {
					s.t.Error("the loss of a value that the peer has dropped is accepted:", accepted)
				}
				s.rejects("the loss of a value that the peer has stored", s.acceptsLoss(at, "k:stored0"))
			})
		})
	}
}
