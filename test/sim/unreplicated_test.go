package sim

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica"
)

// spread says where a set or a delete has taken effect.
type spread struct {
	first   time.Time
	holders []*holder
	late    []*holder // those of holders that have applied a set at or below their horizon
}

// change is a set or a delete, with the time at which it first took effect, by the clock of the load.
type change struct {
	version uint64
	at      int64
}

// madeBy reports whether a write may have made the change.
func (c change) madeBy(e history.Event) bool {
	if e.Out.Version != 0 {
		return e.Out.Version == c.version
	}
	return window{e.Call, e.Return}.contains(c.at)
}

// unreplicated has, by key, the changes that no surviving replica keeps.
type unreplicated map[string][]change

// concerns reports whether a command may have made or seen such a change.
func (u unreplicated) concerns(e history.Event) bool {
	return slices.ContainsFunc(u[e.Op.Key], func(c change) bool {
		if e.Out.Version != 0 || e.AcknowledgedWrite() {
			return c.madeBy(e)
		}
		return c.at <= e.Return
	})
}

// unreplicatedIn returns the changes of a period that no surviving replica has applied.
func (s *story) unreplicatedIn(period window, survives func(*holder) bool) unreplicated {
	s.judge.mu.Lock()
	defer s.judge.mu.Unlock()
	u := make(unreplicated)
	for _, it := range s.judge.byName {
		key := string(it.key.Text)
		for version, spread := range it.spreads {
			if at := s.load.clock(spread.first); period.contains(at) && !slices.ContainsFunc(spread.holders, survives) {
				u[key] = append(u[key], change{uint64(version), at})
			}
		}
	}
	return u
}

// lateSet is a set that surviving replicas have applied, but only at or below their horizon.
type lateSet struct {
	*versionLedger
	spread
}

func (s *story) lateSetsIn(period window, survives func(*holder) bool) (all []lateSet) {
	s.judge.mu.Lock()
	defer s.judge.mu.Unlock()
	for _, it := range s.judge.byName {
		for version, spread := range it.spreads {
			inTime := func(h *holder) bool { return survives(h) && !slices.Contains(spread.late, h) }
			onlyLate := slices.ContainsFunc(spread.late, survives) && !slices.ContainsFunc(spread.holders, inTime)
			if onlyLate && period.contains(s.load.clock(spread.first)) {
				all = append(all, lateSet{it.versions[version], spread})
			}
		}
	}
	return all
}

// isRejectedBy reports whether a replica has not applied the set, and would not: at or below its horizon, it accepts a set
// only over an older item.
func (set lateSet) isRejectedBy(h *holder, durable bool) bool {
	applied := slices.ContainsFunc(set.holders, func(at *holder) bool { return at == h || (durable && at.machine == h.machine) })
	if applied || h.shard != set.holders[0].shard || set.version > h.replica.Index.Collected() {
		return false
	}
	it := h.replica.InspectIndex(set.key)
	return it.State != replica.Present || it.Item.Version > set.version
}

// lostByExpulsionIn is unreplicatedIn, and the late sets that a survivor rejects. The next reconciliation drops those everywhere.
func (s *story) lostByExpulsionIn(period window, survives func(*holder) bool) unreplicated {
	u, survivors := s.unreplicatedIn(period, survives), s.judge.running(survives)
	for _, set := range s.lateSetsIn(period, survives) {
		if slices.ContainsFunc(survivors, func(h *holder) bool { return set.isRejectedBy(h, s.durable) }) {
			key := string(set.key.Text)
			u[key] = append(u[key], change{uint64(set.version), s.load.clock(set.first)})
		}
	}
	return u
}

func TestSimKillExcusesOnlyUnreplicatedWrites(t *testing.T) {
	for name, writeAcks := range map[string]int{"one ack": 1, "two acks": 2} {
		t.Run(name, func(t *testing.T) {
			judgedTrio(t, func(s *story, _ witness) {
				s.plan.writeAcks = writeAcks // the controllers do not know, and so break its promise
				set := func(m *machine) history.Event { return s.execute(m, history.Set, "k") }
				replicated := set(s.n(3))
				s.split(s.n(3))
				elsewhere := set(s.n(1))
				alone := set(s.n(3))
				s.mayEnd(s.n(3))
				s.kill(s.n(3))
				s.excuseEpisode()
				if s.mayLose(replicated) || s.mayLose(elsewhere) || s.mayLose(alone) != (writeAcks == 1) {
					s.t.Errorf("excused: replicated %v, elsewhere %v, alone %v", s.mayLose(replicated), s.mayLose(elsewhere), s.mayLose(alone))
				}
			})
		})
	}
}

// An expelled controller returns with sets below the horizon. A peer without an older item of the key rejects such a set,
// and the others drop it again.
func TestSimExpulsionExcusesOnlySetsThatAPeerRejects(t *testing.T) {
	judged(t, shape{level: eventual, controllers: 3, durable: true, tombstoneMaxAge: time.Minute}, func(s *story, _ witness) {
		n1, n2, n3 := s.n(1), s.n(2), s.n(3)
		s.execute(n1, history.Set, "other")
		s.execute(n1, history.Set, "overwritten")
		s.split(n3)
		writes := make(map[string]history.Event)
		for _, key := range []string{"late-at-one", "late-at-both", "in-time-at-one", "overwritten", "touched"} {
			writes[key] = s.execute(n3, history.Set, key)
		}
		writes["touched"] = s.execute(n3, history.Touch, "touched")
		deliver := func(verb replica.Verb, key string, to ...*machine) {
			hash, version := s.witnessAt(n3).item(key)
			for _, m := range to {
				s.witnessAt(m).Changed(replica.Event{Verb: verb, Key: key, Hash: hash, Version: version, Stored: version})
			}
		}
		deliver(replica.VerbSet, "in-time-at-one", n1)
		s.execute(n1, history.Delete, "other")
		time.Sleep(time.Minute)
		s.await("n3 is expelled", func() error {
			if s.journal.count("expelled a controller") < 2 {
				return errors.New("a peer still waits for it")
			}
			return nil
		})
		deliver(replica.VerbSet, "late-at-one", n1)
		deliver(replica.VerbSet, "late-at-both", n1, n2)
		deliver(replica.VerbSet, "overwritten", n1)
		deliver(replica.VerbTouch, "touched", n1)
		s.restart(n2)
		time.Sleep(settling)
		afterKill := s.unreplicatedIn(s.episodeSoFar(), func(h *holder) bool { return h.machine != n3 })
		s.excuseEpisode()
		s.excuses("a set that n2 rejects", s.mayLose(writes["late-at-one"]))
		s.rejects("the same after a kill of n3", afterKill.concerns(writes["late-at-one"]))
		s.rejects("a set that both peers have, although one has restarted", s.mayLose(writes["late-at-both"]))
		s.rejects("a set that n1 had before the expulsion", s.mayLose(writes["in-time-at-one"]))
		s.rejects("a set that n2 would accept over its older item", s.mayLose(writes["overwritten"]))
		s.rejects("a touch", s.mayLose(writes["touched"]))
	})
}

func TestSimKillExcusesNoLossOfACommittedItem(t *testing.T) {
	for _, level := range []consistency.Level{linearizable, sequential} {
		t.Run(level.String(), func(t *testing.T) {
			judged(t, shape{level: level, controllers: 3, durable: true}, func(s *story, n1 witness) {
				s.fill(s.n(1), "k", 1, "v")
				time.Sleep(500 * time.Millisecond)
				s.mayEnd(s.n(3))
				s.kill(s.n(3))
				n1.evict("k0")
				if len(s.objections()) != 1 {
					s.t.Errorf("the objections are %v", s.objections())
				}
			})
		})
	}
}
