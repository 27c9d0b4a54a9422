package upstream

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"
	"time"
)

// Each controller that a port follows costs both sides ten announcements a second. So a port follows only a few of the members that
// it has learned: those that it would choose first.

const (
	// maxLearned is the number of these, besides the current controller.
	maxLearned = 3
	// forgiveAfter is how long a member that has failed comes after the others.
	forgiveAfter = time.Minute
)

// shortlist has what a port needs to rank the members that it does not follow.
type shortlist struct {
	mu      sync.Mutex
	members []endpoint // those among which it has last chosen
	notes   map[endpoint]note
}

// note is what is known of a member.
type note struct {
	probed
	failedAt time.Time
}

// recentFailure returns failedAt, or the zero time if that is forgiven.
func (n note) recentFailure() time.Time {
	if time.Since(n.failedAt) >= forgiveAfter {
		return time.Time{}
	}
	return n.failedAt
}

func (s *shortlist) update(e endpoint, change func(*note)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.notes[e]
	change(&n)
	s.notes[e] = n
}

// first returns so many of some members, which are in the order of preference. Near ones come before far ones. Last come those that
// have failed, with the oldest failure first, so that all of them get their turn in an outage. It forgets all other endpoints.
func (s *shortlist) first(count int, members []endpoint) []endpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.members = members
	maps.DeleteFunc(s.notes, func(e endpoint, _ note) bool { return !slices.Contains(members, e) })
	shortest := time.Duration(math.MaxInt64 / 4) // leaves room for margins
	for _, n := range s.notes {
		if n.measured && n.recentFailure().IsZero() {
			shortest = min(shortest, n.roundTrip)
		}
	}
	distance := func(n note) int {
		if n.isWithin(1, shortest) {
			return 0
		}
		return 1
	}
	ranked := slices.SortedStableFunc(slices.Values(members), func(a, b endpoint) int {
		x, y := s.notes[a], s.notes[b]
		return cmp.Or(x.recentFailure().Compare(y.recentFailure()), distance(x)-distance(y))
	})
	return ranked[:min(count, len(ranked))]
}

// unmeasured returns the members whose round trip is due to be measured. There are none unless they are more than count.
func (s *shortlist) unmeasured(count int) (due []endpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.members {
		if n := s.notes[e]; len(s.members) > count && !n.measured && n.recentFailure().IsZero() {
			due = append(due, e)
		}
	}
	return due
}
