package proxy

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/network"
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

// learnedLimit returns how many learned members the port follows. Only the leader of a shard lends items, so a cache needs all.
func (pt *port) learnedLimit() int {
	if pt.proxy.cache != nil {
		return maxPerName
	}
	return maxLearned
}

// shortlisted returns the members to follow, besides the endpoints of the settings.
func (pt *port) shortlisted(r *roster, listed []endpoint) []endpoint {
	inUse := pt.former
	if c := pt.current.Load(); c != nil && pt.hasStarted() {
		inUse = c.endpoint
	}
	for _, c := range pt.all() {
		if c.isLearned.Load() && c.hasFailed() {
			pt.shortlist.update(c.endpoint, func(n *note) { n.failedAt = time.Now() })
		}
	}
	others := slices.DeleteFunc(slices.Clone(r.members), func(e endpoint) bool { return slices.ContainsFunc(listed, e.isAt) })
	chosen := pt.shortlist.first(pt.learnedLimit(), others)
	if slices.Contains(others, inUse) && !slices.Contains(chosen, inUse) {
		chosen = append(chosen, inUse)
	}
	return chosen
}

// hasFailed reports whether another member should be followed in place of c. An election is no reason.
func (c *controller) hasFailed() bool {
	n := c.latest()
	isUnfit := n.state != unknown && (n.state != ready || !c.admits())
	return n.state == unreachable || (isUnfit && time.Since(n.since) >= reconnectAfter)
}

// measureMembers finds the round trip to each member once, without a login, unless all of them are followed. It returns when ctx ends.
func (pt *port) measureMembers(ctx context.Context) {
	p := pt.proxy
	for sleep.For(ctx, lookupEvery) {
		for _, e := range pt.shortlist.unmeasured(pt.learnedLimit()) {
			began, c := time.Now(), &controller{endpoint: e, port: pt}
			roundTrip, err := c.measure(ctx, network.Dialer(p.o.Net), false)
			switch {
			case err != nil:
				pt.shortlist.update(e, func(n *note) { n.failedAt = time.Now() })
			case !p.stalls.AnySince(began):
				pt.shortlist.update(e, func(n *note) { n.probed = probed{roundTrip: roundTrip, measured: true} })
			}
		}
	}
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
