package sim

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica"
)

// judgedTrio runs a test on a healthy cluster with a judge. n1 lets it report decisions that the controller has not made.
func judgedTrio(t *testing.T, test func(s *story, n1 witness)) {
	judged(t, shape{level: eventual, controllers: 3, serversEach: 1}, test)
}

// judgedInBothStorages is judged for three embedded controllers at eventual, without and with data-dir.
func judgedInBothStorages(t *testing.T, test func(s *story, n1 witness)) {
	t.Run("memory", func(t *testing.T) { judged(t, shape{level: eventual, controllers: 3}, test) })
	t.Run("data-dir", func(t *testing.T) { judged(t, shape{level: eventual, controllers: 3, durable: true}, test) })
}

// judged is judgedTrio for any cluster.
func judged(t *testing.T, cluster shape, test func(s *story, n1 witness)) {
	p := plan{shape: cluster, memoryLimit: 64 << 20, capacity: 1 << 20}
	p.simulate(t, func(w *world) {
		s := &story{world: w, plan: p, load: w.startLoad(w.machines, time.Hour, history.Registers)}
		s.apart = make(map[[2]string]int64)
		test(s, w.witnessAt(w.n(1)))
	})
}

func (w *world) witnessAt(m *machine) witness {
	return witness{w.judge, w.judge.running(func(h *holder) bool { return h.machine == m })[0]}
}

// item returns the hash and the version of a key.
func (h *holder) item(key string) (attune.KeyHash, attune.Version) {
	hash := h.replica.Hash([]byte(key))
	return hash, h.replica.Peek(attune.Key{Hash: hash}, false).Version
}

func (w witness) propose(key string, cause replica.Cause) {
	hash, version := w.item(key)
	w.Evicting(hash, version, cause)
}

func (w witness) evict(key string) {
	hash, version := w.item(key)
	w.Changed(replica.Event{Verb: replica.VerbEvict, Hash: hash, Version: version})
}

func TestSimJudgeObjects(t *testing.T) {
	judgedTrio(t, func(s *story, n1 witness) {
		seen := 0
		expect := func(want ...string) {
			s.t.Helper()
			var got []string
			for _, o := range s.objections()[seen:] {
				got = append(got, o.rule)
				seen++
			}
			if !slices.Equal(slices.Compact(got), want) {
				s.t.Errorf("the objections are %q, want %q", got, want)
			}
		}
		s.fill(s.n(1), "old", 8, "v")
		expect()
		n1.evict("old0")
		expect(noCause)
		n1.propose("probe-0", replica.CacheFull)
		expect(notFull)

		s.fill(s.n(1), "page", 100, strings.Repeat("p", 10_000))
		s.fill(s.n(1), "token", 1, "v")
		n1.propose("old1", replica.CacheFull)
		n1.evict("old1")
		expect()
		n1.propose("token0", replica.CacheFull)
		expect(tooYoung)
		n1.propose("old2", replica.ServersCrowded)
		expect(notCrowded)
		n1.propose("page0", replica.MissedRemoval)
		expect(notMissed)

		for _, cause := range []loss.Cause{loss.Backend, loss.Expelled, loss.Unreplicated, loss.Replicas} {
			s.journal.logger(s.n(1), &n1.process.killed).Warn("writes may be lost", cause.Field())
			expect(needlessAlarm)
		}

		for _, server := range s.allServers {
			server.Lose("old3") // as if a controller had deleted it
		}
		n1.propose("old3", replica.LostEverywhere)
		expect(notDestroyed)
		s.allServers[0].Flush()
		s.allServers[1].Flush()
		n1.Missed(n1.item("old4"))
		expect(needlessMiss)
		s.split(s.n(3))
		n1.Missed(n1.item("old4"))
		expect()
		n1.propose("old4", replica.LostEverywhere)
		expect(notLost)
		n1.propose("old4", replica.LostByMajority)
		expect(noMajority)
		s.allServers[2].Flush()
		n1.propose("old4", replica.LostEverywhere)
		expect()
	})
}

// An expelled controller returns with a set below the horizon, and with two touches of it above. Its peers reject the set
// and revoke both touches, the second because of the tombstone of the first. No client has deleted the key.
func TestSimJudgeAcceptsRevokedTouchesOfARejectedSet(t *testing.T) {
	judged(t, shape{level: eventual, controllers: 3, tombstoneMaxAge: time.Minute}, func(s *story, n1 witness) {
		touch := func(m *machine, ttl int) { s.do(m, history.Op{Kind: history.Touch, Key: "late", TTL: ttl}) }
		objected := func() int {
			return len(slices.DeleteFunc(s.objections(), func(o objection) bool { return o.rule != notMissed }))
		}
		s.execute(s.n(1), history.Set, "other")
		s.split(s.n(3))
		s.execute(s.n(3), history.Set, "late")
		s.execute(s.n(1), history.Delete, "other")
		time.Sleep(80 * time.Second)
		touch(s.n(3), 1000)
		touch(s.n(3), 2000)
		s.heal()
		s.await("the second touch is revoked", func() error {
			s.judge.mu.Lock()
			defer s.judge.mu.Unlock()
			if len(s.judge.causes[replica.MissedRemoval]) == 0 {
				return errors.New("no replica has proposed it")
			}
			return nil
		})
		s.excuses("the revocation of the second touch", objected() == 0)

		s.execute(s.n(1), history.Set, "late")
		touch(s.n(1), 1000)
		before := objected()
		n1.propose("late", replica.MissedRemoval)
		s.rejects("the revocation of a touch of a newer value", objected() == before)
	})
}
