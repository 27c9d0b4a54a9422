package health

import (
	"fmt"
	"slices"
	"strings"
)

// Answer is the short answer to one of the questions at the top of the web page.
type Answer struct {
	Kind    string `json:"kind"` // good, fair, bad, or faint if it is none of these
	Text    string `json:"text"`
	Runbook string `json:"help,omitempty"` // the alert in docs/operations.md that says what to do
}

// Starting returns the verdict of a controller that has no statistics yet. why is what it waits for.
func Starting(name, why string) Verdict {
	return Verdict{
		Status: why, Served: Answer{"bad", name + " does not serve", "not-ready"},
		Copies: Answer{"faint", "Not known yet", ""}, Repair: Answer{"fair", "When " + name + " is ready", ""},
	}
}

// advise adds to the diagnosis what happens next. The first advice also tells when the cluster is repaired.
func (s *State) advise(when, runbook, next string) {
	if len(s.Degraded.Next) == 0 {
		s.Repair = Answer{"fair", when, runbook}
	}
	s.Degraded.Next = append(s.Degraded.Next, next)
}

// served answers whether all data is served.
func (s *State) served() Answer {
	name, unavailable := s.Stats["name"], s.number("shards_unavailable")
	peerServes := slices.ContainsFunc(s.InState("ready"), func(member string) bool { return member != name })
	switch {
	case strings.HasPrefix(s.Stats["health"], ErrServersDown.Error()):
		return Answer{"bad", "No value is served", "store-down"}
	case !s.serves() && peerServes:
		return Answer{"bad", name + " does not serve", "not-ready"}
	case unavailable > 0:
		return Answer{"bad", s.ofShards(unavailable, "is", "are") + " not served", "shard-unavailable"}
	case !s.serves():
		return Answer{"bad", "No controller is ready", "not-ready"}
	case s.Stats["advice"] != "":
		return Answer{"bad", "A quorum is lost", "recover-needed"}
	case s.lacksValues():
		return Answer{"bad", "Not all values are served", "store-down"}
	}
	return Answer{"good", "All data is served", ""}
}

// ofShards returns a sentence about n of all shards, with the predicate one or several.
func (s *State) ofShards(n int, one, several string) string {
	all := s.number("shards")
	return fmt.Sprintf("%d of %d %s %s", n, all, plural(all, "shard", "shards"), plural(n, one, several))
}

// copies answers how many copies the data has.
func (s *State) copies() Answer {
	short, sharded := s.number("shards_short")+s.number("shards_unavailable"), s.Stats["shards_short"] != ""
	members, missing := len(s.Members)-len(s.InState("left")), len(s.InState("failed"))
	if s.serves() { // without a quorum, a controller that runs is not ready, and has its copy all the same
		missing += len(s.InState("alive"))
	}
	down, _ := s.troubled(backendDown)
	filling, _ := s.troubled(backfilling)
	switch {
	case short > 0:
		return Answer{"fair", s.ofShards(short, "lacks", "lack") + " a copy", ""}
	case !sharded && missing > 0:
		return Answer{"fair", fmt.Sprintf("Each key has %d of %d copies", members-missing, members), ""}
	case len(down) > 0:
		return Answer{"fair", "A backend server of " + strings.Join(down, ", ") + " is down", ""}
	case len(filling) > 0:
		return Answer{"fair", "The backend of " + strings.Join(filling, ", ") + " lacks values", ""}
	case members <= 1 || s.number("replicas") == 1:
		return Answer{"faint", "Each key has one copy", ""}
	case sharded:
		return Answer{"good", "No shard lacks a copy", ""}
	}
	return Answer{"good", fmt.Sprintf("Each key has %d copies", members), ""}
}
