package history

import (
	"testing"
	"time"
)

// Session 2 replaces the item, and may miss the writes of session 1 around that time.
func TestRepeatedWritePassesNoLaterSetOrDelete(t *testing.T) {
	const skew = time.Second
	at := func(call time.Duration, session int, op Op, out Outcome) Event {
		op.Key = "k"
		return Event{Client: session, Session: session, Node: "n1", Op: op, Out: out, Call: int64(call), Return: int64(call) + 1}
	}
	set := func(call time.Duration, value string, version uint64) Event {
		return at(call, 1, Op{Kind: Set, Value: value}, Outcome{Status: Stored, Version: version})
	}
	del := func(call time.Duration) Event { return at(call, 1, Op{Kind: Delete}, Outcome{Status: Deleted}) }
	replace := at(20, 2, Op{Kind: Replace, Value: "b;"}, Outcome{Status: Stored, Version: 5})
	seen := at(30, 1, Op{Kind: Get}, Outcome{Status: Hit, Value: "b;", Version: 5})
	first, miss := Outcome{Status: Hit, Value: "a;", Version: 1}, Outcome{Status: Miss}
	for name, c := range map[string]struct {
		later   History
		last    Outcome
		skew    time.Duration
		allowed bool
	}{
		"no later write":                    {History{seen}, first, skew, true},
		"a delete that may be missed":       {History{del(skew)}, first, skew, true},
		"a delete just beyond the skew":     {History{del(skew + 30)}, first, skew, false},
		"a delete within the default skew":  {History{del(DefaultSkew)}, first, 0, true},
		"a delete beyond the default skew":  {History{del(DefaultSkew + 30)}, first, 0, false},
		"a delete that has seen the rival":  {History{seen, del(40)}, first, skew, false},
		"a set just below the rival":        {History{set(30, "c;", 4)}, first, skew, true},
		"a set just above the rival":        {History{set(30, "c;", 6)}, first, skew, false},
		"a delete, and a set below a rival": {History{del(10), set(30, "c;", 4)}, miss, skew, true},
		"a delete, and a set above a rival": {History{del(10), set(30, "c;", 6)}, miss, skew, false},
	} {
		const end = 2 * time.Hour
		h, rules := append(History{set(0, "a;", 1), replace}, c.later...), Rules{Skew: c.skew}
		final := Survey{Begin: int64(end), End: int64(end) + 1, Nodes: map[string]map[string]Outcome{"n1": {"k": c.last}}}
		errs := map[string]error{"Converged": Converged(h, final, rules)}
		h = append(h, at(end, 1, Op{Kind: Get}, c.last))
		errs["Causal"] = Causal(h, rules)
		errs["Eventual"] = Eventual(h, rules)
		for check, err := range errs {
			if (err == nil) != c.allowed {
				t.Errorf("%s: %s: %v", name, check, err)
			}
		}
	}
}
