package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/report/status"
)

// A leader is far if its round trip to a quorum exceeds farFactor times that of the best placed controller, plus farMargin.
// The factor allows for regions at uneven distances, and the margin for zones and for noise. The alert AttuneFarLeader has
// the same numbers.
const (
	farFactor = 3
	farMargin = 10 * time.Millisecond
)

// Compare returns the warnings that only a comparison of the controllers reveals. A controller without traits is left out.
func Compare(s *status.Survey) []status.Trouble {
	known := slices.DeleteFunc(slices.Clone(s.Responses), func(r status.Response) bool { return r.Traits == nil })
	return append(farLeaders(s, known), differingUsers(known)...)
}

// QuorumRoundTrip returns the time within which enough peers respond to make a majority with the controller. It is 0 if
// too few of them run, or one that runs has not been measured: that one may be the nearest.
func QuorumRoundTrip(own *status.Summary) time.Duration {
	var times []time.Duration
	members := own.Unseen
	for _, m := range own.Members {
		if m.Counts() {
			members++
		}
		if m.Runs() && m.Name != own.Name {
			times = append(times, m.RoundTrip)
		}
	}
	slices.Sort(times)
	needed := members / 2
	if needed == 0 || len(times) < needed || times[0] == 0 {
		return 0
	}
	return times[needed-1]
}

// farLeaders names the controllers that order writes, and are much farther from a quorum than another controller is.
func farLeaders(s *status.Survey, known []status.Response) (all []status.Trouble) {
	var best string
	var shortest time.Duration
	for _, r := range known {
		if trip := r.Traits.QuorumRoundTrip; trip > 0 && (best == "" || trip < shortest) {
			best, shortest = r.Name, trip
		}
	}
	for _, r := range known {
		trip := r.Traits.QuorumRoundTrip
		if trip <= farFactor*shortest+farMargin {
			continue
		}
		role, remedy := "is the leader", "run attune leader transfer --to "+userinput.ShellWord(best)
		if s.Own.Sharded {
			role, remedy = "leads shards", "run attune leave "+userinput.ShellWord(r.Name)+", which moves them to its peers"
			if isDispensable(s.Placement, r.Name) {
				remedy = "stop it, so that its peers lead them"
			}
		}
		if ordersWrites(s, r.Name) {
			text := fmt.Sprintf("it %s, but its round trip to a quorum takes %s, and that of %s only %s, so commands are slow at all controllers: repair its network, or %s",
				role, RoundTripText(trip), best, RoundTripText(shortest), remedy)
			all = append(all, status.Trouble{Controller: r.Name, Kind: status.FarLeader, Detail: text})
		}
	}
	return all
}

// isDispensable reports whether most replicas of each shard, and of the metadata group, would still serve without a controller.
func isDispensable(p *status.Placement, name string) bool {
	const smallestGroup = 3 // that keeps its quorum without one member
	if p == nil || len(p.Controllers) < smallestGroup {
		return false
	}
	return !slices.ContainsFunc(p.Shards, func(sh status.ShardPlacement) bool {
		holds, others := false, 0
		for _, r := range sh.Replicas {
			if r.Controller == name {
				holds = true
			} else if r.State == status.CopyServing {
				others++
			}
		}
		return holds && others <= len(sh.Replicas)/2
	})
}

// ordersWrites reports whether a controller leads a group that has keys of clients. The metadata group has none.
func ordersWrites(s *status.Survey, name string) bool {
	if !s.Own.Sharded {
		return s.Own.Leader() == name
	}
	return s.Placement != nil && slices.ContainsFunc(s.Placement.Shards, func(sh status.ShardPlacement) bool { return sh.Leader == name })
}

// RoundTripText formats a round trip. An unknown one becomes a dash.
func RoundTripText(d time.Duration) string {
	switch ms := d.Seconds() * 1000; {
	case d == 0:
		return "-"
	case ms < 10:
		return fmt.Sprintf("%.2fms", ms)
	default:
		return fmt.Sprintf("%.0fms", ms)
	}
}

// differingUsers names the controllers whose users are not those that most controllers have. No controller can tell which
// file is the right one.
func differingUsers(known []status.Response) (all []status.Trouble) {
	groups, usual := make(map[string][]string), ""
	for _, r := range known {
		users := r.Traits.Users
		groups[users] = append(groups[users], r.Name)
		if len(groups[users]) > len(groups[usual]) {
			usual = users
		}
	}
	text := "the users differ in names or rights from those of " + fewNames(groups[usual]) +
		", so a client that moves between these controllers may be rejected: give all controllers the same auth-file"
	for _, r := range known {
		if r.Traits.Users != usual {
			all = append(all, status.Trouble{Controller: r.Name, Kind: status.SettingsOutdated, Detail: text})
		}
	}
	return all
}
