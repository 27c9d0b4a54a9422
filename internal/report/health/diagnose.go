package health

import (
	"fmt"
	"strings"

	"github.com/attunekv/attune/internal/report/status"
)

// settleSeconds is how long a controller may take after its start to learn that its peers are ready.
const settleSeconds = 10

// Diagnosis describes the problems of a cluster. The queried controller may still be serving.
type Diagnosis struct {
	Problems []string `json:"problems,omitempty"`
	Data     []string `json:"data,omitempty"` // consequences for the data
	Next     []string `json:"next,omitempty"` // what happens next, or what the operator must do
	// Command is the attune recover that Next refers to. It lacks the flags for credentials.
	Command string `json:"command,omitempty"`
}

// noteServed adds text, which states that keys are served, to the diagnosis. It does so only if that is known.
func (s *judgement) noteServed(text string) {
	if s.Served.Kind == Good {
		s.Degraded.Data = append(s.Degraded.Data, text)
	}
}

// diagnose finds the problems.
func (s *judgement) diagnose() {
	d, own, failed := &s.Degraded, &s.Own, s.Own.InState(status.Failed)
	if own.Isolated { // to that controller, all peers seem to have failed
		d.Problems = append(d.Problems, own.Name+" has disconnected from its peers, as its disk takes no writes")
		s.advise("When the disk takes writes", "disk-full",
			"It returns by itself when the disk does. Ask another controller about the cluster.")
		return
	}
	if len(failed) > 0 {
		d.Problems = append(d.Problems, fewNames(failed)+" cannot be reached from "+own.Name)
	}
	s.diagnoseStalled()
	if unready := s.Own.InState(status.Alive); len(unready) > 0 && s.serves() && own.Uptime >= settleSeconds {
		d.Problems = append(d.Problems, subject(unready, "is", "are")+" not ready")
		s.advise("When "+subject(unready, "is", "are")+" ready", "not-ready",
			"A controller is ready once it has caught up; attune ready --admin ADDRESS tells what it waits for.")
	}
	switch {
	case s.shards().Advice != "":
		d.Problems = append(d.Problems, "a quorum is lost")
		d.Next = nil // waiting does not help
		s.advise("When you recover the cluster", "recover-needed", s.Shards.Advice)
	case s.Shards != nil:
		s.diagnoseShards(failed)
		s.adviseOnFailed(failed)
		s.adviseOnLost()
	default:
		s.adviseOnFailed(failed)
		s.diagnoseMissed()
		s.diagnoseUnseen()
		if s.absent() > 0 && !own.Sharded {
			s.diagnoseReplicas()
		}
		s.adviseOnLost()
	}
	s.diagnoseTroubles()
	s.diagnoseRooms()
}

// diagnoseStalled explains the peers that have probably disconnected because of their disks.
func (s *judgement) diagnoseStalled() {
	var stalled []string
	for _, m := range s.Own.Members {
		if m.Stalled {
			stalled = append(stalled, m.Name)
		}
	}
	if len(stalled) == 0 {
		return
	}
	s.Degraded.Problems = append(s.Degraded.Problems, subject(stalled, "has", "have")+" last reported a slow or stalled disk")
	s.advise("When the disk takes writes", "disk-full",
		"Check the file system and the device of "+fewNames(stalled)+". A controller disconnects while its disk hangs, and returns by itself.")
}

// adviseOnFailed names both remedies, as a controller cannot tell a dead peer from a broken link.
func (s *judgement) adviseOnFailed(failed []string) {
	if len(failed) == 0 {
		return
	}
	const text = "If %s, repair the network to %s. If not, start %s under the same name; a controller catches up by itself."
	s.advise("When "+subject(failed, "is", "are")+" back", "member-down",
		fmt.Sprintf(text, subject(failed, "still runs", "still run"), s.Own.Name, plural(len(failed), "it again, or a replacement", "them again, or a replacement for each")))
}

// diagnoseMissed explains the members that were shut down, and are expected back.
func (s *judgement) diagnoseMissed() {
	missed := s.Own.Missed()
	if len(missed) == 0 {
		return
	}
	s.Degraded.Problems = append(s.Degraded.Problems, subject(missed, "has", "have")+" stopped")
	s.advise("When "+subject(missed, "is", "are")+" back", "member-down", "Start "+fewNames(missed)+" again.")
}

// diagnoseUnseen explains the members of which the controller knows only the number.
func (s *judgement) diagnoseUnseen() {
	unseen := s.Own.Unseen
	if unseen == 0 {
		return
	}
	s.Degraded.Problems = append(s.Degraded.Problems, fmt.Sprintf("%d of %d members %s missing", unseen, s.members(), plural(unseen, "is", "are")))
	s.advise("When all members are back", "member-down",
		"Start the controllers that are not listed, or repair the network to them. If they were removed, restart the others with a lower expect.")
}

// members returns the size of the cluster.
func (s *judgement) members() int {
	return len(s.Own.Members) - len(s.Own.InState(status.Left)) + len(s.Own.Missed()) + s.Own.Unseen
}

// absent returns how many of the members do not run, or cannot be reached.
func (s *judgement) absent() int {
	return len(s.Own.InState(status.Failed)) + len(s.Own.Missed()) + s.Own.Unseen
}

// diagnoseReplicas tells what absent controllers mean for a cluster in which every controller has all keys.
func (s *judgement) diagnoseReplicas() {
	d := &s.Degraded
	if s.Own.Raft == nil {
		s.diagnoseAbsentGossipers()
		return
	}
	voters, live := s.Own.Raft.Voters, liveVoters(&s.Own)
	up := fmt.Sprintf("%d of %d voters are up", live, voters)
	switch spare := live - (voters/2 + 1); {
	case spare < 0:
		d.Data = append(d.Data, up+", which is no quorum: nothing can be written.")
	case spare == 0:
		s.noteServed("All keys are served, and this failure loses no acknowledged write. " + up + ": one more failure costs the quorum.")
	default:
		s.noteServed(fmt.Sprintf("All keys are served, and this failure loses no acknowledged write. %s: %d more may fail.", up, spare))
	}
}

// diagnoseAbsentGossipers is diagnoseReplicas at causal and eventual.
func (s *judgement) diagnoseAbsentGossipers() {
	const missing = "Writes that only an absent controller has are missing until it is back with its data."
	d := &s.Degraded
	switch failing, _ := s.troubled(status.CommandsFail); {
	case s.gossipsInMinority():
		d.Data = append(d.Data, "Without a majority of the members, stronger reads and reads with max-staleness fail. "+missing)
	case len(failing) > 0:
		d.Data = append(d.Data, "Commands fail at "+fewNames(failing)+", and their errors say why. "+missing)
	default:
		s.noteServed("All keys are served. " + missing)
	}
}

// unreachable returns how many of the absent members may be running. The others were shut down cleanly.
func (s *judgement) unreachable() int { return s.absent() - len(s.Own.Missed()) }

// gossipsInMinority reports whether a controller with one causal or eventual shard reaches no majority of the members that
// may be running.
func (s *judgement) gossipsInMinority() bool {
	if s.Own.Raft != nil || s.Own.Sharded {
		return false
	}
	present := s.members() - s.absent()
	return s.unreachable() > 0 && s.unreachable() >= present
}

// diagnoseShards explains the shards that lack copies.
func (s *judgement) diagnoseShards(failed []string) {
	d := &s.Degraded
	unavailable, short := s.Shards.Unavailable, s.Shards.Short
	if unavailable > 0 {
		d.Problems = append(d.Problems, s.ofShards(unavailable, "is", "are")+" not served")
		d.Data = append(d.Data, "Commands for the keys of a shard that is not served end in SERVER_ERROR.")
		s.advise("When enough controllers are back", "shard-unavailable",
			`A shard is served again when enough of its controllers are back. If they cannot return, see "Failures" in docs/topics/sharding.md.`)
	} else if short > 0 {
		s.noteServed("All keys are served.")
	} else if len(failed) > 0 {
		s.noteServed("All keys are served, and each shard has all of its copies. A controller that stays away is forgotten after a day.")
	}
	if short == 0 {
		return
	}
	d.Problems = append(d.Problems, s.ofShards(short, "lacks", "lack")+" a copy")
	if single := s.Shards.Single; single > 0 {
		d.Data = append(d.Data, fmt.Sprintf("%d %s only one copy, which another failure can take.", single, plural(single, "shard has", "shards have")))
	} else {
		d.Data = append(d.Data, "Another failure can stop a shard that lacks a copy, if its level needs a quorum.")
	}
	filling := s.Shards.Filling
	if filling > 0 {
		s.advise("Copying now", "",
			fmt.Sprintf("%d %s being copied: see attune show shards.", filling, plural(filling, "shard is", "shards are")))
	}
	switch live, replicas := len(s.Own.InState(status.Ready))+len(s.Own.InState(status.Alive)), s.Shards.Wanted; {
	case filling == short:
	case s.Own.Leader() == "":
		s.advise("Not before there is a quorum", "no-leader",
			"No copies are made while the map of shards has no quorum.")
	case live < replicas:
		s.advise("When a controller is back, or added", "shards-lack-replicas",
			fmt.Sprintf("%d copies need as many controllers, and %d can be reached: bring one back, or add one.", replicas, live))
	case s.Shards.NoRoom > 0:
		s.advise("When a controller has room", "shards-lack-replicas",
			"No controller has room for the missing copies, as eviction is none: bring back or add a controller, delete items, or raise memory-limit or the size of the backend.")
	case s.Shards.Waiting > 0:
		s.advise("Within "+s.Own.ReplaceAfter.Duration().String(), "",
			fmt.Sprintf("The copies of a controller that is absent for %s (replace-after) are made anew on the others.", s.Own.ReplaceAfter.Duration().String()))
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
	if d.Command != "" {
		fmt.Fprintf(out, "  command: %s\n", d.Command)
	}
}

// subject joins names and appends a verb: one after a single name, and several otherwise.
func subject(names []string, one, several string) string {
	return fewNames(names) + " " + plural(len(names), one, several)
}

// fewNames joins the first names, and counts the rest.
func fewNames(names []string) string {
	const most = 10
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

func plural(n int, one, several string) string {
	if n == 1 {
		return one
	}
	return several
}
