package sharding

import (
	"slices"
	"testing"

	"github.com/attunekv/attune/consistency/placement"
)

func TestLivesOfAReplica(t *testing.T) {
	type step struct {
		event   event
		want    life
		clients bool
	}
	start := []step{{opened, life{loading, kept}, false}, {engineReady, life{filled, kept}, true}}
	givenUp := slices.Concat(start, []step{{mapGivesUp, life{filled, handingOver}, true}})
	for name, steps := range map[string][]step{
		"moves here": {
			{openedEmpty, life{filling, kept}, false},
			{mapAssigns, life{filling, kept}, false},
			{engineReady, life{filled, kept}, true},
		},
		"moves away": slices.Concat(givenUp, []step{
			{successorsServe, life{filled, withdrawn}, false},
			{mapGivesUp, life{filled, withdrawn}, false},
		}),
		"is the source of a move after a restart": {
			{opened, life{loading, kept}, false},
			{mapGivesUp, life{loading, handingOver}, false},
			{engineReady, life{filled, handingOver}, true},
		},
		"survives its successors": slices.Concat(givenUp, []step{
			{mapAssigns, life{filled, recalled}, true},
			{handoverEnded, life{filled, kept}, true},
		}),
		"survives them after the handover": slices.Concat(givenUp, []step{
			{successorsServe, life{filled, withdrawn}, false},
			{mapAssigns, life{filled, returning}, false},
			{handoverEnded, life{filled, kept}, true},
		}),
		"is declared lost by an operator": slices.Concat(start, []step{
			{mapOmits, life{filled, dropped}, false},
			{handoverEnded, life{filled, dropped}, false},
		}),
		"breaks, and is replaced": slices.Concat(start, []step{
			{engineFailed, life{broken, kept}, false},
			{engineReady, life{broken, kept}, false},
			{mapGivesUp, life{broken, handingOver}, false},
		}),
		"does not open":      {{openFailed, life{unopened, kept}, false}},
		"has lost its files": {{filesLost, life{missing, kept}, false}},
	} {
		var l life
		for i, s := range steps {
			l.on(s.event)
			if l != s.want || l.takesClients() != s.clients {
				t.Errorf("a replica that %s is %+v after step %d, with clients: %t; want %+v", name, l, i+1, l.takesClients(), s)
			}
		}
	}
}

// The map, the engine and retire run side by side, so the rules must hold for events in any order.
func TestEveryTransitionKeepsTheRules(t *testing.T) {
	reached := []life{{}}
	for i := 0; i < len(reached); i++ {
		for e := range handoverEnded + 1 {
			from, to := reached[i], reached[i]
			to.on(e)
			again := to
			again.on(e)
			fromMap := e == mapAssigns || e == mapGivesUp || e == mapOmits
			clientsReturn := from.served() && !from.takesClients() && to.takesClients()
			reinstated := from.tenure != kept && to.tenure == kept
			for rule, holds := range map[string]bool{
				"a repeated event changes nothing":     again == to,
				"a lost replica stays lost":            !from.lost() || to.lost(),
				"a lost replica is no copy":            !to.lost() || !to.isCopy(),
				"a replica that was ready stays known": !from.served() || to.served(),
				"the tenure follows the map":           !fromMap || (to.reassigned() == (e != mapAssigns) && to.outgoing() == (e == mapGivesUp)),
				"only the map gives and takes":         fromMap || (to.reassigned() == from.reassigned() && to.outgoing() == from.outgoing()),
				"retire never runs twice at a time":    !reinstated || e == handoverEnded,
				"clients return only after retire":     !clientsReturn || reinstated,
				"retire closes nothing with clients":   (e != successorsServe && e != handoverEnded) || to.tenure == kept || !to.takesClients(),
			} {
				if !holds {
					t.Errorf("event %d leads from %+v to %+v, against the rule: %s", e, from, to, rule)
				}
			}
			if !slices.Contains(reached, to) {
				reached = append(reached, to)
			}
		}
	}
	if want := int(broken+1) * int(returning+1); len(reached) != want {
		t.Errorf("%d states are reached, want %d", len(reached), want)
	}
}

func TestListingTellsIncarnationsApart(t *testing.T) {
	sh := &placement.Shard{Assignments: []placement.Assignment{{ID: 1, Incarnation: 3}}, Outgoing: []placement.Assignment{{ID: 1, Incarnation: 2}}}
	for incarnation, want := range map[uint16]event{1: mapOmits, 2: mapGivesUp, 3: mapAssigns} {
		if got := listing(sh, placement.Assignment{ID: 1, Incarnation: incarnation}); got != want {
			t.Errorf("incarnation %d: event %d, want %d", incarnation, got, want)
		}
	}
}
