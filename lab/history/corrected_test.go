package history

import (
	"testing"
	"time"
)

// Session 2 replaces the item, and may miss the writes of session 1 around that time.
func TestRepeatedWritePassesNoLaterSetOrDelete(t *testing.T) {
	const skew = time.Second
	replace := commandAt(20, 2, Op{Kind: Replace, Value: "b;"}, Outcome{Status: Stored, Version: 5})
	seen := commandAt(30, 1, Op{Kind: Get}, Outcome{Status: Hit, Value: "b;", Version: 5})
	first, miss := Outcome{Status: Hit, Value: "a;", Version: 1}, Outcome{Status: Miss}
	for name, c := range map[string]struct {
		later   History
		last    Outcome
		skew    time.Duration
		allowed bool
	}{
		"no later write":                    {History{seen}, first, skew, true},
		"a delete that may be missed":       {History{deleteAt(skew)}, first, skew, true},
		"a delete just beyond the skew":     {History{deleteAt(skew + 30)}, first, skew, false},
		"a delete within the default skew":  {History{deleteAt(DefaultSkew)}, first, 0, true},
		"a delete beyond the default skew":  {History{deleteAt(DefaultSkew + 30)}, first, 0, false},
		"a delete that has seen the rival":  {History{seen, deleteAt(40)}, first, skew, false},
		"a set just below the rival":        {History{setAt(30, "c;", 4)}, first, skew, true},
		"a set just above the rival":        {History{setAt(30, "c;", 6)}, first, skew, false},
		"a delete, and a set below a rival": {History{deleteAt(10), setAt(30, "c;", 4)}, miss, skew, true},
		"a delete, and a set above a rival": {History{deleteAt(10), setAt(30, "c;", 6)}, miss, skew, false},
	} {
		h := append(History{setAt(0, "a;", 1), replace}, c.later...)
		expectLastRead(t, name, h, c.last, Rules{Skew: c.skew}, c.allowed)
	}
}

// Session 2 has the conditional write.
func TestOnlyAConcurrentWriteIsMissed(t *testing.T) {
	const skew, deadline, hour = 1500 * time.Millisecond, 2 * time.Second, time.Hour
	const late, old = deadline + skew, hour + CorrectionDelay + skew
	rival := func(call time.Duration, kind Kind) Event {
		return commandAt(call, 2, Op{Kind: kind, Value: "b;"}, Outcome{Status: Stored, Version: 5})
	}
	unknown := rival(20, Replace)
	unknown.Out, unknown.Return = Outcome{}, Forever
	second := setAt(hour, "c;", 3)
	seen := commandAt(hour+10, 2, Op{Kind: Get}, Outcome{Status: Hit, Value: "c;", Version: 3})
	first := Outcome{Status: Hit, Value: "a;", Version: 1}
	stable, faulty := Trial{StableMembers: true}, Trial{Deadline: deadline}
	paused := Trial{Deadline: deadline, Overdue: func(Event) bool { return true }}
	for name, c := range map[string]struct {
		later   History
		last    Outcome
		trial   Trial
		allowed bool
	}{
		"a delete within the deadline":    {History{unknown, deleteAt(late)}, first, faulty, true},
		"a delete beyond the deadline":    {History{unknown, deleteAt(late + 30)}, first, faulty, false},
		"a set beyond the deadline":       {History{unknown, second}, first, faulty, false},
		"a set after an overdue rival":    {History{unknown, second}, first, paused, true},
		"an add long after a delete":      {History{deleteAt(hour), rival(2*hour, Add)}, first, stable, false},
		"a replace long after two sets":   {History{second, rival(2*hour, Replace)}, first, stable, false},
		"the same in a partition":         {History{second, rival(2*hour, Replace)}, first, faulty, true},
		"a replace that has read the set": {History{second, seen, rival(hour+20, Replace)}, first, faulty, false},
		"a replace long after a delete":   {History{deleteAt(10), second, rival(2*hour, Replace)}, missing, stable, false},
		"a delete that may be on its way": {History{deleteAt(hour), setAt(hour+10, "c;", 3), rival(old, Replace)}, missing, stable, true},
		"a delete that must have arrived": {History{deleteAt(hour), setAt(hour+10, "c;", 3), rival(old+5, Replace)}, missing, stable, false},
	} {
		c.trial.Rules.Skew = skew
		expectLastRead(t, name, append(History{setAt(0, "a;", 1)}, c.later...), c.last, c.trial.rules(), c.allowed)
	}
}

// expectLastRead checks whether session 1, and a survey, may get a response long after h.
func expectLastRead(t *testing.T, name string, h History, last Outcome, rules Rules, allowed bool) {
	t.Helper()
	const end = 3 * time.Hour
	final := Survey{Begin: int64(end), End: int64(end) + 1, Nodes: map[string]map[string]Outcome{"n1": {"k": last}}}
	errs := map[string]error{"Converged": Converged(h, final, rules)}
	h = append(h, commandAt(end, 1, Op{Kind: Get}, last))
	errs["Causal"] = Causal(h, rules)
	errs["Eventual"] = Eventual(h, rules)
	for check, err := range errs {
		if (err == nil) != allowed {
			t.Errorf("%s: %s: %v", name, check, err)
		}
	}
}

func commandAt(call time.Duration, session int, op Op, out Outcome) Event {
	op.Key = "k"
	return Event{Client: session, Session: session, Node: "n1", Op: op, Out: out, Call: int64(call), Return: int64(call) + 1}
}

func setAt(call time.Duration, value string, version uint64) Event {
	return commandAt(call, 1, Op{Kind: Set, Value: value}, Outcome{Status: Stored, Version: version})
}

func deleteAt(call time.Duration) Event {
	return commandAt(call, 1, Op{Kind: Delete}, Outcome{Status: Deleted})
}
