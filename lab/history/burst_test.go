package history

import (
	"testing"
)

// inTurn returns events for the key k, one after the other. Those without a session get one of their own.
func inTurn(events ...Event) History {
	for i := range events {
		e := &events[i]
		e.Op.Key, e.Call, e.Return = "k", int64(2*i), int64(2*i+1)
		if e.Session == 0 {
			e.Session = 100 + i
		}
	}
	return events
}

func TestChecksOfBursts(t *testing.T) {
	did := func(kind Kind, value string, status Status) Event {
		return Event{Op: Op{Kind: kind, Value: value, Delta: 1}, Out: Outcome{Status: status}}
	}
	own := func(e Event) Event {
		e.Session = 1
		return e
	}
	first, set := did(Set, burstFirst, Stored), did(Set, "200", Stored)
	del, touch, incr := did(Delete, "", Deleted), did(Touch, "", Touched), did(Incr, "", Counted)
	evict := Eviction(0, "k", 1, 0)
	for name, c := range map[string]struct {
		h                History
		final            string
		ordered, revived bool
	}{
		"a delete stays":              {inTurn(first, del, touch), "", true, false},
		"a touch revives":             {inTurn(first, del, touch), "100", false, true},
		"an unanswered gat revives":   {inTurn(first, del, did(Gat, "", Unknown)), "100", true, true},
		"an incr undoes a delete":     {inTurn(first, del, incr), "101", false, false},
		"an incr follows a set":       {inTurn(first, set, incr), "201", true, false},
		"an incr precedes a set":      {inTurn(first, set, incr), "200", true, false},
		"an incr follows its own set": {inTurn(first, own(set), touch, own(incr)), "201", true, false},
		"a set undoes its own incr":   {inTurn(first, own(set), touch, own(incr)), "200", false, false},
		"an incr undoes a set":        {inTurn(first, set, incr), "101", false, false},
		"the first set was late":      {inTurn(first, did(Get, "", Miss), set, incr), "101", true, false},
		"a set is lost":               {inTurn(first, set, touch), "", false, false},
		"a set is evicted":            {inTurn(first, set, touch, evict), "", true, false},
		"its predecessor is evicted":  {inTurn(first, evict, set, touch), "", false, false},
		"an add follows an eviction":  {inTurn(first, evict, did(Add, "300", Stored)), "300", true, false},
		"an add precedes it":          {inTurn(first, did(Add, "300", Stored), evict), "300", false, false},
		"a cas undoes a set":          {inTurn(first, set, did(CAS, "300", Stored)), "300", false, false},
		"an add undoes a set":         {inTurn(set, did(Add, "300", Stored)), "300", false, false},
		"an add follows a delete":     {inTurn(first, del, did(Add, "300", Stored)), "300", true, false},
	} {
		final := Outcome{Status: Hit, Value: c.final}
		if c.final == "" {
			final.Status = Miss
		}
		s := Survey{Nodes: map[string]map[string]Outcome{"n1": {"k": final}}}
		if err := SomeOrder(c.h, s, Rules{Connected: alwaysConnected}); (err == nil) != c.ordered {
			t.Errorf("%s: SomeOrder: %v", name, err)
		}
		if err := NotRevived(c.h, s, Rules{}); (err != nil) != c.revived {
			t.Errorf("%s: NotRevived: %v", name, err)
		}
	}
}

// A reader may go back to a set only if a conditional write can have missed that.
func TestOnlyMissedSetsAreRepeated(t *testing.T) {
	wrote := func(session int, kind Kind, value string, version uint64) Event {
		return Event{Session: session, Op: Op{Kind: kind, Value: value}, Out: Outcome{Status: Stored, Version: version}}
	}
	for name, c := range map[string]struct {
		older, newer Event
		allowed      bool
	}{
		"a concurrent replace":       {wrote(1, Set, "a;", 1), wrote(2, Replace, "b;", 2), true},
		"a replace that has seen it": {wrote(1, Set, "a;", 1), wrote(1, Replace, "b;", 2), false},
		"a concurrent set":           {wrote(1, Set, "a;", 1), wrote(2, Set, "b;", 2), false},
		"the older write is an add":  {wrote(1, Add, "a;", 1), wrote(2, Replace, "b;", 2), false},
	} {
		h := inTurn(c.older, c.newer,
			Event{Session: 3, Out: Outcome{Status: Hit, Value: "b;", Version: 2}},
			Event{Session: 3, Out: Outcome{Status: Hit, Value: "a;", Version: 1}})
		if err := Causal(h, Rules{}); (err == nil) != c.allowed {
			t.Errorf("%s: %v", name, err)
		}
	}
}
