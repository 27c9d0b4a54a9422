package history

import (
	"testing"
	"time"
)

// Versions 1 and 2 are written at the seconds 1 and 2; at second 5 a read returns version 1, or misses.
func TestReadsAsAsked(t *testing.T) {
	const second = int64(time.Second)
	strong := ReadOptions{Level: "linearizable"}
	by := func(l Loss) func(Event) int64 { return func(e Event) int64 { return LostAt([]Loss{l}, e) } }
	const soon = 5 * second / 2
	killed, later := by(Loss{At: soon}), func(Event) int64 { return 6 * second }
	for name, c := range map[string]struct {
		read      ReadOptions
		rules     ReadRules
		old, miss bool // allowed
	}{
		"level of the keyspace":     {ReadOptions{}, ReadRules{Level: "linearizable"}, false, false},
		"weaker":                    {ReadOptions{Level: "sequential"}, ReadRules{Level: "linearizable"}, true, true},
		"stronger":                  {strong, ReadRules{Level: "sequential"}, false, false},
		"sequential without leader": {ReadOptions{Level: "sequential"}, ReadRules{Level: "causal"}, false, false},
		"evictions":                 {strong, ReadRules{Level: "eventual", Lossy: true}, false, true},
		"lost by a kill":            {strong, ReadRules{Level: "eventual", LostAt: killed}, true, false},
		"kill with a quorum":        {strong, ReadRules{Level: "sequential", LostAt: killed}, false, false},
		"kill with a disk":          {strong, ReadRules{Level: "eventual", LostAt: by(Loss{At: soon, Kept: true})}, false, false},
		"kill of another":           {strong, ReadRules{Level: "eventual", LostAt: by(Loss{Node: "n2", At: soon})}, false, false},
		"lost after the read":       {strong, ReadRules{Level: "eventual", LostAt: later}, false, false},
		"after the older":           {ReadOptions{After: 1}, ReadRules{Level: "eventual"}, true, false},
		"after the newer":           {ReadOptions{After: 2}, ReadRules{Level: "eventual"}, false, false},
		"too stale":                 {ReadOptions{MaxStaleness: 2 * time.Second}, ReadRules{Level: "eventual"}, false, false},
		"within the slack":          {ReadOptions{MaxStaleness: 2 * time.Second}, ReadRules{Level: "eventual", Slack: time.Second}, true, false},
	} {
		for out, allowed := range map[Outcome]bool{
			{Status: Hit, Value: "a;", Version: 1}: c.old,
			{Status: Miss}:                         c.miss,
			{Status: Hit, Value: "b;", Version: 2}: true,
			{Status: Unknown}:                      true,
			{Status: Hit, Value: "c;", Version: 3}: false,
		} {
			err := ReadsAsAsked(History{
				{Op: Op{Kind: Set, Key: "k", Value: "a;"}, Out: Outcome{Status: Stored, Version: 1}, Call: second, Return: second + 1},
				{Op: Op{Kind: Set, Key: "k", Value: "b;"}, Out: Outcome{Status: Stored, Version: 2}, Call: 2 * second, Return: 2*second + 1},
				{Session: 1, Op: Op{Key: "k", Read: c.read}, Out: out, Call: 5 * second, Return: 5*second + 1},
			}, c.rules)
			if (err == nil) != allowed {
				t.Errorf("%s: %v: %v", name, out, err)
			}
		}
	}
}
