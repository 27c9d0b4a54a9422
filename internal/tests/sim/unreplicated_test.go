package sim

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/tools/history"
	"github.com/attunekv/attune/replica"
)

// spread says where a set or a delete has taken effect.
type spread struct {
	first   time.Time
	holders []*holder
	late    []*holder // those of holders that have applied a set at or below their horizon
}

// survives reports whether a surviving replica keeps the change. replicas are those of all shards.
//
// Below its horizon, a replica accepts a set only over an older item. If another survivor has rejected the set, the
// next reconciliation drops it everywhere.
func (s spread) survives(replicas []*holder, survivor func(*holder) bool) bool {
	rejected := slices.ContainsFunc(replicas, func(h *holder) bool {
		hasCollected := h.shard == s.holders[0].shard && h.runsLocked() && h.replica.Index.Collected() != 0
		return hasCollected && survivor(h) && !slices.Contains(s.holders, h)
	})
	return slices.ContainsFunc(s.holders, func(h *holder) bool {
		dropped := rejected && slices.Contains(s.late, h)
		return survivor(h) && !dropped
	})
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

// unreplicatedIn returns the changes of a period that no surviving replica keeps.
func (s *story) unreplicatedIn(period window, survives func(*holder) bool) unreplicated {
	s.judge.mu.Lock()
	defer s.judge.mu.Unlock()
	u := make(unreplicated)
	for _, it := range s.judge.byName {
		key := string(it.key.Text)
		for version, spread := range it.spreads {
			if at := s.load.clock(spread.first); period.contains(at) && !spread.survives(s.judge.holders, survives) {
				u[key] = append(u[key], change{uint64(version), at})
			}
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

// An expelled controller returns with sets below the horizon. Where a peer has deleted the key meanwhile, that peer rejects
// the set, and the others drop it again.
func TestSimExpulsionExcusesOnlySetsThatAPeerRejects(t *testing.T) {
	judged(t, shape{level: eventual, controllers: 3, tombstoneMaxAge: time.Minute}, func(s *story, _ witness) {
		s.execute(s.n(1), history.Set, "other")
		s.split(s.n(3))
		sets := make(map[string]history.Event)
		for _, key := range []string{"late at one", "late at both", "in time at one"} {
			sets[key] = s.execute(s.n(3), history.Set, strings.ReplaceAll(key, " ", "-"))
		}
		deliver := func(key string, to *machine) {
			text := sets[key].Op.Key
			hash, version := s.witnessAt(s.n(3)).item(text)
			s.witnessAt(to).Changed(replica.Event{Verb: replica.VerbSet, Key: text, Hash: hash, Version: version, Stored: version})
		}
		deliver("in time at one", s.n(1))
		s.execute(s.n(1), history.Delete, "other")
		time.Sleep(time.Minute)
		s.await("n3 is expelled", func() error {
			if s.journal.count("expelled a controller") < 2 {
				return errors.New("a peer still waits for it")
			}
			return nil
		})
		deliver("late at one", s.n(1))
		deliver("late at both", s.n(1))
		deliver("late at both", s.n(2))
		s.excuseEpisode()
		s.excuses("a set that n2 has rejected", s.mayLose(sets["late at one"]))
		s.rejects("a set that both peers have", s.mayLose(sets["late at both"]))
		s.rejects("a set that n1 had before the expulsion", s.mayLose(sets["in time at one"]))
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
