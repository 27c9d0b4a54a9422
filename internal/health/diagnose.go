package health

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// settleSeconds is how long a controller may take after its start to learn that its peers are ready.
const settleSeconds = 10

// Diagnosis describes the problems of a cluster. The queried controller may still be serving.
type Diagnosis struct {
	Problems []string `json:"problems,omitempty"`
	Data     []string `json:"data,omitempty"` // consequences for the data
	Next     []string `json:"next,omitempty"` // what happens next, or what the operator must do
}

// number returns a statistic as an integer, or 0 if the controller has not reported it.
func (s *State) number(name string) int {
	n, _ := strconv.Atoi(s.Stats[name])
	return n
}

// InState returns the names of the members in a state.
func (s *State) InState(state string) (names []string) {
	for _, m := range s.Members {
		if len(m.Fields) > 0 && m.Fields[0] == state {
			names = append(names, m.Name)
		}
	}
	return names
}

func (s *State) serves() bool { return cmp.Or(s.Stats["health"], "ok") == "ok" }

// noteServed adds text, which states that keys are served, to the diagnosis. It does so only if that is known.
func (s *State) noteServed(text string) {
	if s.Served.Kind == "good" {
		s.Degraded.Data = append(s.Degraded.Data, text)
	}
}

// Diagnose sets the Verdict.
func (s *State) Diagnose() {
	if percents := s.Stats["keyspaces_percent_full"]; s.Stats["keyspace_1"] != "" && percents != "" {
		s.Fullness = "keyspaces, percent full: " + percents
	}
	s.Served, s.Copies, s.Repair = s.served(), s.copies(), Answer{"good", "Nothing to repair", ""}
	if !s.serves() { // advice replaces these answers
		s.Repair = Answer{"fair", "When " + s.Stats["name"] + " is ready", ""}
	} else if s.Copies.Kind == "fair" {
		s.Repair = Answer{"fair", "Catching up now", ""}
	}
	d, failed := &s.Degraded, s.InState("failed")
	if name := s.Stats["name"]; s.Stats["isolated"] != "" { // to that controller, all peers seem to have failed
		s.Status = s.Stats["health"]
		d.Problems = append(d.Problems, name+" has disconnected from its peers, as its disk takes no writes")
		s.advise("When the disk takes writes", "disk-full",
			"It returns by itself when the disk does. Ask another controller about the cluster.")
		return
	}
	if len(failed) > 0 {
		d.Problems = append(d.Problems, subject(failed, "has", "have")+" failed")
	}
	if unready := s.InState("alive"); len(unready) > 0 && s.serves() && s.number("uptime") >= settleSeconds {
		d.Problems = append(d.Problems, subject(unready, "is", "are")+" not ready")
		s.advise("When "+subject(unready, "is", "are")+" ready", "not-ready",
			"A controller is ready once it has caught up; attune ready --admin ADDRESS tells what it waits for.")
	}
	switch {
	case s.Stats["advice"] != "":
		d.Problems = append(d.Problems, "a quorum is lost")
		d.Next = nil // waiting does not help
		s.advise("When you recover the cluster", "recover-needed", s.Stats["advice"])
	case s.Stats["shards_short"] != "":
		s.diagnoseShards(failed)
	case len(failed) > 0 && s.number("shards") <= 1:
		s.diagnoseReplicas(failed)
	}
	s.diagnoseTroubles()
	s.diagnoseRooms()

	switch {
	case !s.serves():
		s.Status = s.Stats["health"]
	case len(d.Problems) > 0:
		s.Status = "degraded"
	default:
		s.Status = "ok"
	}
}

// diagnoseReplicas explains failed controllers in a cluster in which every controller has all keys.
func (s *State) diagnoseReplicas(failed []string) {
	d := &s.Degraded
	s.advise("When "+subject(failed, "runs", "run")+" again", "member-down",
		fmt.Sprintf("Start %s again, or a replacement under the same name; a controller catches up by itself.", strings.Join(failed, ", ")))
	if s.Stats["origin"] != "" {
		s.noteServed("All keys are served. Writes that only a failed controller had are missing until it returns with its data-dir.")
		return
	}
	voters, live := s.number("voters"), 0
	for _, m := range s.Members {
		votes := len(m.Fields) > 1 && (m.Fields[1] == "voter" || m.Fields[1] == "leader")
		if votes && m.Fields[0] != "failed" {
			live++
		}
	}
	up := fmt.Sprintf("%d of %d voters are up", live, voters)
	switch spare := live - (voters/2 + 1); {
	case spare < 0:
		d.Data = append(d.Data, up+", which is no quorum: nothing can be written.")
		d.Next = append(d.Next, `If they cannot return with their data, see "Quorum lost" in docs/failures.md.`)
	case spare == 0:
		s.noteServed("All keys are served, and no acknowledged write is lost. " + up + ": one more failure costs the quorum.")
	default:
		s.noteServed(fmt.Sprintf("All keys are served, and no acknowledged write is lost. %s: %d more may fail.", up, spare))
	}
}

// diagnoseShards explains the figures of "stats shards".
func (s *State) diagnoseShards(failed []string) {
	d := &s.Degraded
	unavailable, short := s.number("shards_unavailable"), s.number("shards_short")
	if unavailable > 0 {
		d.Problems = append(d.Problems, s.ofShards(unavailable, "is", "are")+" not served")
		d.Data = append(d.Data, "Commands for the keys of a shard that is not served end in SERVER_ERROR.")
		s.advise("When enough controllers are back", "shard-unavailable",
			`A shard is served again when enough of its controllers are back. If they cannot return, see "Failures" in docs/sharding.md.`)
	} else if short > 0 {
		s.noteServed("All keys are served.")
	} else if len(failed) > 0 {
		s.noteServed("All keys are served, and each shard has all of its copies.")
		s.advise("Start or replace "+strings.Join(failed, ", "), "member-down",
			"A failed controller may be started again; if not, it is forgotten after a day.")
	}
	if short == 0 {
		return
	}
	d.Problems = append(d.Problems, s.ofShards(short, "lacks", "lack")+" a copy")
	if single := s.number("shards_single"); single > 0 {
		d.Data = append(d.Data, fmt.Sprintf("%d %s only one copy, which another failure can take.", single, plural(single, "shard has", "shards have")))
	} else {
		d.Data = append(d.Data, "Another failure can stop a shard that lacks a copy, if its level needs a quorum.")
	}
	filling := s.number("shards_filling")
	if filling > 0 {
		s.advise("Copying now", "",
			fmt.Sprintf("%d %s being copied: see attune show shards.", filling, plural(filling, "shard is", "shards are")))
	}
	switch live, replicas := len(s.InState("ready"))+len(s.InState("alive")), s.number("replicas"); {
	case filling == short:
	case s.Stats["leader"] == "-":
		s.advise("Not before there is a quorum", "no-leader",
			"No copies are made while the map of shards has no quorum: start the failed controllers.")
	case live < replicas:
		s.advise("When you start or add a controller", "shards-lack-replicas",
			fmt.Sprintf("%d copies need as many controllers, and %d %s up: start or add one.", replicas, live, plural(live, "is", "are")))
	case s.number("shards_no_room") > 0:
		s.advise("When a controller has room", "shards-lack-replicas",
			"No controller has room for the missing copies, as eviction is none: start or add a controller, delete items, or raise memory-limit or the size of the backend.")
	case s.number("shards_waiting") > 0:
		s.advise("Within "+s.Stats["replace_after"], "",
			fmt.Sprintf("The copies of a controller that is absent for %s (replace-after) are made anew on the others.", s.Stats["replace_after"]))
	default:
		s.advise("About to begin", "",
			"The missing copies are made by themselves, a few at a time; a new controller begins to take its share within a minute.")
	}
}

// Text writes the diagnosis below the status.
func (d *Diagnosis) Text(out *strings.Builder) {
	if len(d.Problems) > 0 {
		fmt.Fprintf(out, "  problem: %s\n", strings.Join(d.Problems, "; "))
	}
	for _, line := range d.Data {
		fmt.Fprintf(out, "  data:    %s\n", line)
	}
	for _, line := range d.Next {
		fmt.Fprintf(out, "  next:    %s\n", line)
	}
}

// subject joins names and appends a verb: one after a single name, and several otherwise.
func subject(names []string, one, several string) string {
	return strings.Join(names, ", ") + " " + plural(len(names), one, several)
}

func plural(n int, one, several string) string {
	if n == 1 {
		return one
	}
	return several
}
