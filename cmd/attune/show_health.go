package main

import (
	"fmt"
	"strconv"
	"strings"
)

// settleSeconds is how long a controller may take after its start to learn that its peers are ready.
const settleSeconds = 10

// diagnosis describes the problems of a cluster. The queried controller may still be serving.
type diagnosis struct {
	Problems []string `json:"problems,omitempty"`
	Data     []string `json:"data,omitempty"` // consequences for the data
	Next     []string `json:"next,omitempty"` // what happens next, or what the operator must do
}

// number returns a statistic as an integer, or 0 if the controller has not reported it.
func (s *clusterState) number(name string) int {
	n, _ := strconv.Atoi(s.Stats[name])
	return n
}

// inState returns the names of the members in a state.
func (s *clusterState) inState(state string) (names []string) {
	for _, m := range s.Members {
		if len(m.Fields) > 0 && m.Fields[0] == state {
			names = append(names, m.Name)
		}
	}
	return names
}

func (s *clusterState) serves() bool { return orDefault(s.Stats["health"], "ok") == "ok" }

// noteServed adds text, which states that keys are served, to the diagnosis. It does so only if the queried
// controller serves, because no other controller can confirm that.
func (s *clusterState) noteServed(text string) {
	if s.serves() {
		s.Degraded.Data = append(s.Degraded.Data, text)
	}
}

// diagnose sets Status and Degraded.
func (s *clusterState) diagnose() {
	d, failed := &s.Degraded, s.inState("failed")
	if name := s.Stats["name"]; s.Stats["isolated"] != "" { // to that controller, all peers seem to have failed
		s.Status = s.Stats["health"]
		d.Problems = append(d.Problems, name+" has disconnected from its peers, as its disk takes no writes")
		d.Next = append(d.Next, "It returns by itself when the disk does. Ask another controller about the cluster.")
		return
	}
	if len(failed) > 0 {
		d.Problems = append(d.Problems, subject(failed, "has", "have")+" failed")
	}
	if unready := s.inState("alive"); len(unready) > 0 && s.serves() && s.number("uptime") >= settleSeconds {
		d.Problems = append(d.Problems, subject(unready, "is", "are")+" not ready")
		d.Next = append(d.Next, "A controller is ready once it has caught up; attune ready --admin ADDRESS tells what it waits for.")
	}
	switch {
	case s.Stats["advice"] != "":
		d.Problems = append(d.Problems, "a quorum is lost")
		d.Next = []string{s.Stats["advice"]} // waiting does not help
	case s.Stats["shards_short"] != "":
		s.diagnoseShards(failed)
	case len(failed) > 0 && s.number("shards") <= 1:
		s.diagnoseReplicas(failed)
	}
	s.diagnoseStorage()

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
func (s *clusterState) diagnoseReplicas(failed []string) {
	d := &s.Degraded
	d.Next = append(d.Next, fmt.Sprintf("Start %s again, or a replacement under the same name; a controller catches up by itself.", strings.Join(failed, ", ")))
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
func (s *clusterState) diagnoseShards(failed []string) {
	d := &s.Degraded
	all, unavailable, short := s.number("shards"), s.number("shards_unavailable"), s.number("shards_short")
	if unavailable > 0 {
		d.Problems = append(d.Problems, fmt.Sprintf("%d of %d shards %s not served", unavailable, all, plural(unavailable, "is", "are")))
		d.Data = append(d.Data, "Commands for the keys of a shard that is not served end in SERVER_ERROR.")
		d.Next = append(d.Next, `A shard is served again when enough of its controllers are back. If they cannot return, see "Failures" in docs/sharding.md.`)
	} else if short > 0 {
		s.noteServed("All keys are served.")
	} else if len(failed) > 0 {
		s.noteServed("All keys are served, and each shard has all of its copies.")
		d.Next = append(d.Next, "A failed controller may be started again; if not, it is forgotten after a day.")
	}
	if short == 0 {
		return
	}
	d.Problems = append(d.Problems, fmt.Sprintf("%d of %d shards %s a copy", short, all, plural(short, "lacks", "lack")))
	if single := s.number("shards_single"); single > 0 {
		d.Data = append(d.Data, fmt.Sprintf("%d %s only one copy, which another failure can take.", single, plural(single, "shard has", "shards have")))
	} else {
		d.Data = append(d.Data, "Another failure can stop a shard that lacks a copy, if its level needs a quorum.")
	}
	filling := s.number("shards_filling")
	if filling > 0 {
		d.Next = append(d.Next, fmt.Sprintf("%d %s being copied: see attune show shards.", filling, plural(filling, "shard is", "shards are")))
	}
	switch live, replicas := len(s.inState("ready"))+len(s.inState("alive")), s.number("replicas"); {
	case filling == short:
	case s.Stats["leader"] == "-":
		d.Next = append(d.Next, "No copies are made while the map of shards has no quorum: start the failed controllers.")
	case live < replicas:
		d.Next = append(d.Next, fmt.Sprintf("%d copies need as many controllers, and %d %s up: start or add one.", replicas, live, plural(live, "is", "are")))
	case s.number("shards_no_room") > 0:
		d.Next = append(d.Next, "No controller has room for the missing copies, as eviction is none: start or add a controller, delete items, or raise memory-limit or the size of the backend.")
	case s.number("shards_waiting") > 0:
		d.Next = append(d.Next, fmt.Sprintf("The copies of a controller that is absent for %s (replace-after) are made anew on the others.", s.Stats["replace_after"]))
	default:
		d.Next = append(d.Next, "The missing copies are made by themselves, a few at a time; a new controller begins to take its share within a minute.")
	}
}

// diagnoseStorage explains the trouble of the queried controller's backend and disk.
func (s *clusterState) diagnoseStorage() {
	d, name := &s.Degraded, s.Stats["name"]
	var down []string
	for _, server := range s.Servers {
		if len(server.Fields) > 0 && server.Fields[0] == "down" {
			down = append(down, server.Addr)
		}
	}
	if len(down) > 0 {
		d.Problems = append(d.Problems, "backend "+subject(down, "is", "are")+" down")
		d.Data = append(d.Data, "Values on a backend server that is down can be read only if a peer has them.")
		d.Next = append(d.Next, name+" uses the server again as soon as it answers.")
	} else if why := s.Stats["fill_blocked"]; why != "" {
		d.Problems = append(d.Problems, "the backend of "+name+" cannot be backfilled")
		d.Data = append(d.Data, "Values that this backend loses come back only when they are read.")
		d.Next = append(d.Next, "Remove the cause: "+why)
	}
	if s.Stats["writes_refused"] != "" { // the reason has a line of its own
		d.Problems = append(d.Problems, name+" rejects writes")
	}
}

// text writes the diagnosis below the status.
func (d *diagnosis) text(out *strings.Builder) {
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
