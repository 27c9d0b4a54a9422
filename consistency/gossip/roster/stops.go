package roster

import (
	"slices"
	"time"

	"github.com/attunekv/attune/cluster/members"
)

const (
	// MaxStopped bounds the stops of a roster; further members are not waited for.
	MaxStopped = 1024
	// stopKeptFor is how long a stop is remembered beyond tombstone-max-age, unless a map of shards lists the member.
	// Membership gossip has forgotten it by then.
	stopKeptFor = 25 * time.Hour
)

// Stop is a member that has left in order, and has kept its data. Stops are not saved: a member that starts alone cannot
// know whether the others are still stopped, and must not take itself for the majority.
type Stop struct {
	ID    uint64
	Name  string
	Since time.Duration // by the monotonic clock of this member
}

// AddStop receives a stop that was announced or repeated, and reports whether it is new.
func (r *Roster) AddStop(s Stop) bool {
	if len(r.stops) >= MaxStopped || r.hasStopped(s.ID) || r.ignoredStops[s.Name] {
		return false
	}
	r.stops = append(r.stops, s)
	return true
}

func (r *Roster) hasStopped(id uint64) bool {
	return slices.ContainsFunc(r.stops, func(s Stop) bool { return s.ID == id })
}

func (r *Roster) hasStoppedByName(name string) bool {
	return slices.ContainsFunc(r.stops, func(s Stop) bool { return s.Name == name })
}

func (r *Roster) updateStops(in Input) {
	for _, m := range in.Members {
		if m.Stopped && in.isPeer(m) {
			r.AddStop(Stop{ID: m.ID, Name: m.Name, Since: in.Mono})
		}
	}
	r.stops = slices.DeleteFunc(r.stops, func(s Stop) bool { return r.isOver(s, in) })
}

// isOver reports whether a stopped member has returned, was replaced, or need not be remembered any longer.
func (r *Roster) isOver(s Stop, in Input) bool {
	age := in.Mono - s.Since
	if i := slices.IndexFunc(in.Members, func(m members.Member) bool { return m.ID == s.ID }); i >= 0 {
		controller, _ := in.Controller(s.ID)
		left := in.Members[i].Left || controller.Left
		failedSince := !left && in.Now.Sub(controller.Died) < age // the peer that repeats the stop has missed the return
		return in.Members[i].Alive || failedSince
	}
	if r.sharded {
		return true // the map has given the replica up
	}
	replaced := slices.ContainsFunc(in.Members, func(m members.Member) bool { return m.Name == s.Name })
	return replaced || age-stopKeptFor > in.TombstoneMaxAge
}
