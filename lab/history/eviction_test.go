package history

import (
	"testing"
	"time"
)

// A client sets a key once or twice, and then misses it.
func TestEvictionExcusesOnlyItsVersion(t *testing.T) {
	const minute = int64(time.Minute)
	set := func(call int64, value string, version uint64) Event {
		return Event{Op: Op{Kind: Set, Key: "k", Value: value}, Out: Outcome{Status: Stored, Version: version}, Call: call, Return: call + 1}
	}
	miss := Event{Op: Op{Key: "k", Read: ReadOptions{Level: "linearizable"}}, Out: missing, Call: 9 * minute, Return: 9*minute + 1}
	for name, c := range map[string]struct {
		h       History
		allowed bool
	}{
		"the newest version":        {History{set(0, "a;", 1), set(minute, "b;", 2), Eviction(1, "k", 2, 2*minute)}, true},
		"the version before":        {History{set(0, "a;", 1), set(minute, "b;", 2), Eviction(1, "k", 1, 2*minute)}, false},
		"another key":               {History{set(0, "a;", 1), Eviction(1, "l", 1, minute)}, false},
		"after an unknown version":  {History{set(0, "a;", 0), Eviction(1, "k", 1, minute)}, true},
		"before an unknown version": {History{set(0, "a;", 0), Eviction(1, "k", 1, minute), set(2*minute, "b;", 0)}, false},
	} {
		h := append(c.h, miss)
		errs := map[string]error{
			"Linearizable": Linearizable(h, ""),
			"Causal":       Causal(h, Rules{}),
			"Eventual":     Eventual(h, Rules{}),
			"Converged":    Converged(c.h, everywhere(miss.Call, map[string]Outcome{"k": missing}), Rules{}),
		}
		if h[0].Out.Version != 0 { // these go by versions alone
			errs["Sequential"] = Sequential(h, BySession)
			errs["ReadsAsAsked"] = ReadsAsAsked(h, ReadRules{Level: "eventual"})
		}
		for check, err := range errs {
			if (err == nil) != c.allowed {
				t.Errorf("%s: %s: %v", name, check, err)
			}
		}
	}
}

func TestEvictionExcusesNoEarlierMiss(t *testing.T) {
	set := Event{Op: Op{Kind: Set, Key: "k", Value: "a;"}, Out: Outcome{Status: Stored, Version: 1}, Return: 1}
	miss := Event{Op: Op{Key: "k"}, Out: missing, Call: 10, Return: 20}
	for at, allowed := range map[int64]bool{miss.Return: true, miss.Return + 1: false} {
		h := History{set, miss, Eviction(1, "k", 1, at)}
		for check, err := range map[string]error{
			"Linearizable": Linearizable(h, ""),
			"Sequential":   Sequential(h, BySession),
			"Causal":       Causal(h, Rules{}),
			"Eventual":     Eventual(h, Rules{}),
		} {
			if (err == nil) != allowed {
				t.Errorf("eviction at %d: %s: %v", at, check, err)
			}
		}
	}
}
