package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/tools/history"
)

// spread says where a set or a delete has taken effect.
type spread struct {
	first   time.Time
	holders []*holder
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

// unreplicated has, by key, the changes that no surviving replica has applied.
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
