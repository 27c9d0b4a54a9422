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

// unreplicated has, by key, the times of the changes that no surviving replica has applied, by the clock of the load.
type unreplicated map[string][]int64

// concerns reports whether a command may have made or seen such a change.
func (u unreplicated) concerns(e history.Event) bool {
	return slices.ContainsFunc(u[e.Op.Key], func(at int64) bool {
		made := window{e.Call, e.Return}.contains(at)
		seen := e.Op.Kind != history.Set && at <= e.Return
		return made || seen
	})
}

// unreplicatedIn returns the changes of a period that none of the running replicas has applied.
func (s *story) unreplicatedIn(period window) unreplicated {
	running := s.judge.running(func(*holder) bool { return true })
	survives := func(h *holder) bool { return slices.Contains(running, h) }
	s.judge.mu.Lock()
	defer s.judge.mu.Unlock()
	u := make(unreplicated)
	for _, it := range s.judge.byName {
		key := string(it.key.Text)
		for _, change := range it.spreads {
			if at := s.load.clock(change.first); period.contains(at) && !slices.ContainsFunc(change.holders, survives) {
				u[key] = append(u[key], at)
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
				set := func(m *machine) history.Event {
					e := history.Event{Node: m.name, Op: history.Op{Kind: history.Set, Key: "k", Value: "v"}, Call: s.load.now()}
					e.Out = s.do(m, e.Op)
					e.Return = s.load.now()
					time.Sleep(100 * time.Millisecond)
					return e
				}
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
