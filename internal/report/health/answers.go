package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune/internal/report/status"
)

// Answer is the short answer to one of the questions at the top of the web page.
type Answer struct {
	Kind    Kind   `json:"kind"`
	Text    string `json:"text"`
	Runbook string `json:"help,omitempty"` // the alert in docs/reference/alerts.md that says what to do
}

// Kind says how good an [Answer] is.
type Kind string

// The kinds of answers.
const (
	Good  Kind = "good"
	Fair  Kind = "fair"
	Bad   Kind = "bad"
	Faint Kind = "faint" // none of these
)

// starting returns the verdict of a controller that has not served yet. why is what it waits for.
func starting(name, why string) Verdict {
	return Verdict{
		Status: why, Served: Answer{Bad, name + " does not serve", "not-ready"},
		Copies: Answer{Faint, "Not known yet", ""}, Repair: Answer{Fair, "When " + name + " is ready", ""},
	}
}

// advise adds to the diagnosis what happens next. The first advice also tells when the cluster is repaired.
func (s *judgement) advise(when, runbook, next string) {
	if len(s.Degraded.Next) == 0 {
		s.Repair = Answer{Fair, when, runbook}
	}
	s.Degraded.Next = append(s.Degraded.Next, next)
}

// served answers whether all data is served.
func (s *judgement) served() Answer {
	name, unavailable := s.Own.Name, s.shards().Unavailable
	expired, _ := s.troubled(status.CertificateExpired)
	failing, _ := s.troubled(status.CommandsFail)
	peerServes := slices.ContainsFunc(s.Own.InState(status.Ready), func(member string) bool { return member != name })
	switch {
	case s.Own.ServersDown:
		return Answer{Bad, "No value is served", "store-down"}
	case !s.serves() && peerServes:
		return Answer{Bad, name + " does not serve", "not-ready"}
	case unavailable > 0:
		return Answer{Bad, s.ofShards(unavailable, "is", "are") + " not served", "shard-unavailable"}
	case !s.serves():
		return Answer{Bad, "No controller is ready", "not-ready"}
	case s.shards().Advice != "":
		return Answer{Bad, "A quorum is lost", "recover-needed"}
	case s.lacksValues():
		return Answer{Bad, "Not all values are served", "store-down"}
	case len(failing) > 0 && s.gossipsInMinority():
		return Answer{Bad, "Commands fail while members are absent", "member-down"}
	case len(expired) > 0:
		return Answer{Bad, "A certificate has expired", "certificate-expires"}
	}
	return Answer{Good, "All data is served", ""}
}

// ofShards returns a sentence about n of all shards, with the predicate one or several.
func (s *judgement) ofShards(n int, one, several string) string {
	all := s.shards().All
	return fmt.Sprintf("%d of %d %s %s", n, all, plural(all, "shard", "shards"), plural(n, one, several))
}

// copies answers how many copies the data has.
func (s *judgement) copies() Answer {
	short, sharded := s.shards().Short+s.shards().Unavailable, s.Shards != nil
	members, missing := s.members(), s.absent()
	if s.serves() { // without a quorum, a controller that runs is not ready, and has its copy all the same
		missing += len(s.Own.InState(status.Alive))
	}
	down, _ := s.troubled(status.BackendDown)
	filling, _ := s.troubled(status.Backfilling)
	switch {
	case short > 0:
		return Answer{Fair, s.ofShards(short, "lacks", "lack") + " a copy", ""}
	case !sharded && missing > 0:
		return Answer{Fair, fmt.Sprintf("Each key has %d of %d copies", members-missing, members), ""}
	case len(down) > 0:
		return Answer{Fair, "A backend server of " + strings.Join(down, ", ") + " is down", ""}
	case len(filling) > 0:
		return Answer{Fair, "The backend of " + strings.Join(filling, ", ") + " lacks values", ""}
	case members <= 1 || s.shards().Wanted == 1:
		return Answer{Faint, "Each key has one copy", ""}
	case sharded:
		return Answer{Good, "No shard lacks a copy", ""}
	}
	return Answer{Good, fmt.Sprintf("Each key has %d copies", members), ""}
}

// repair answers when the problems end. The first advice replaces the answer.
func (s *judgement) repair() Answer {
	switch {
	case !s.serves():
		return Answer{Fair, "When " + s.Own.Name + " is ready", ""}
	case s.Copies.Kind == Fair:
		return Answer{Fair, "Catching up now", ""}
	}
	return Answer{Good, "Nothing to repair", ""}
}
