package history

import (
	"testing"
	"time"
)

func TestFailedWriteExplainsOnlyTheLossOfAnOlderValue(t *testing.T) {
	const minute = int64(time.Minute)
	set := func(call int64, value string, version uint64) Event {
		return Event{Op: Op{Kind: Set, Key: "k", Value: value}, Out: Outcome{Status: Stored, Version: version}, Call: call * minute, Return: call*minute + 1}
	}
	get := func(call int64, value string, version uint64) Event {
		return Event{Op: Op{Key: "k"}, Out: Outcome{Status: Hit, Value: value, Version: version}, Call: call * minute, Return: call*minute + 1}
	}
	fail := func(call int64, kind Kind, key string) Event {
		e := Event{Client: 1, Session: 1, Op: Op{Kind: kind, Key: key, Value: "x;"}, Call: call * minute, Return: Forever}
		if kind == Delete {
			e.Op.Value = ""
		}
		return e
	}
	slow := set(1, "b;", 3)
	slow.Return = 3 * minute
	miss := Event{Op: Op{Key: "k", Read: ReadOptions{Level: "linearizable"}}, Out: missing, Call: 9 * minute, Return: 9*minute + 1}
	a := set(0, "a;", 2)
	for name, c := range map[string]struct {
		h       History
		allowed bool
	}{
		"a set":                          {History{a, fail(1, Set, "k")}, true},
		"a replace":                      {History{a, fail(1, Replace, "k")}, true},
		"a delete":                       {History{a, fail(1, Delete, "k")}, true},
		"an append":                      {History{a, fail(1, Append, "k")}, false},
		"an add":                         {History{a, fail(1, Add, "k")}, false},
		"a cas":                          {History{a, fail(1, CAS, "k")}, false},
		"another key":                    {History{a, fail(1, Set, "l")}, false},
		"a newer value":                  {History{a, fail(1, Set, "k"), set(2, "b;", 3)}, false},
		"a newer value after a delete":   {History{a, fail(1, Delete, "k"), set(2, "b;", 3)}, false},
		"a concurrent value":             {History{a, slow, fail(2, Set, "k")}, true},
		"no version":                     {History{set(0, "a;", 0), fail(1, Set, "k")}, true},
		"no version, and newer":          {History{set(0, "a;", 0), fail(1, Set, "k"), set(2, "b;", 0)}, false},
		"a version that is read later":   {History{set(0, "a;", 0), fail(1, Set, "k"), get(2, "a;", 2)}, true},
		"a newer one that is read later": {History{set(0, "a;", 0), fail(1, Set, "k"), set(2, "b;", 0), get(3, "b;", 3)}, false},
	} {
		written := c.h.WithRemovals(func(Event) bool { return true })
		h := append(written, miss)
		errs := map[string]error{
			"Linearizable": Linearizable(h, ""),
			"Causal":       Causal(h, Rules{}),
			"Eventual":     Eventual(h, Rules{}),
			"Converged":    Converged(written, everywhere(miss.Call, map[string]Outcome{"k": missing}), Rules{}),
		}
		if c.h[0].Out.Version != 0 { // these go by versions alone
			errs["Sequential"] = Sequential(h, BySession)
			errs["FreshReads"] = FreshReads(h)
			errs["ReadsAsAsked"] = ReadsAsAsked(h, ReadRules{Level: "eventual"})
		}
		for check, err := range errs {
			if (err == nil) != c.allowed {
				t.Errorf("%s: %s: %v", name, check, err)
			}
		}
	}
	for name, h := range map[string]History{
		"its own value is lost":     {a, fail(1, Set, "k"), get(2, "x;", 3), miss},
		"a miss before its call":    {a, miss, fail(10, Set, "k")},
		"the removed value returns": {a, fail(1, Set, "k"), miss, get(10, "a;", 2)},
	} {
		h = h.WithRemovals(func(Event) bool { return false })
		errs := map[string]error{"Linearizable": Linearizable(h, ""), "Causal": Causal(h, Rules{}), "Eventual": Eventual(h, Rules{})}
		errs["Sequential"] = Sequential(h, BySession)
		for check, err := range errs {
			if err == nil {
				t.Errorf("%s: %s accepts that", name, check)
			}
		}
	}
}

func TestNoOldValue(t *testing.T) {
	const margin, timeout = 10, 100
	failed := Event{Node: "p", Op: Op{Kind: Delete, Key: "k"}, Out: Outcome{Value: "SERVER_ERROR any"}, Call: 1000, Return: Forever}
	hit := Outcome{Status: Hit, Value: "a;"}
	for name, c := range map[string]struct {
		written, read int64
		at            string
		final         Outcome
		allowed       bool
	}{
		"read later":            {989, 1101, "p", missing, false},
		"read meanwhile":        {989, 1100, "p", missing, true},
		"read at another proxy": {989, 1101, "q", missing, true},
		"there at the end":      {989, 1100, "p", hit, false},
		"written just before":   {990, 1101, "p", hit, true},
	} {
		h := History{
			{Op: Op{Kind: Set, Key: "k", Value: "a;"}, Out: Outcome{Status: Stored}, Return: c.written}, failed,
			{Node: c.at, Op: Op{Key: "k"}, Out: hit, Call: c.read, Return: c.read + 1},
		}
		err := NoOldValue(h, everywhere(2000, map[string]Outcome{"k": c.final}), margin, timeout)
		if (err == nil) != c.allowed {
			t.Errorf("%s: %v", name, err)
		}
	}
}
