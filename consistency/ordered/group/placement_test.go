package group_test

import (
	"testing"
	"time"

	"github.com/attunekv/attune/cluster"
)

func TestSimFarLeaderYields(t *testing.T) {
	for name, c := range map[string]struct {
		toOther, toThird, between time.Duration // the fastest pings, in milliseconds; 0 is unknown
		noise                     time.Duration // by which the median ones are slower
		onlyLeaderReports         bool
		yields                    bool
	}{
		"one slow machine":                 {toOther: 40, toThird: 40, between: 1, yields: true},
		"one slow link":                    {toOther: 40, toThird: 1, between: 1},
		"three regions":                    {toOther: 140, toThird: 80, between: 60},
		"zones":                            {toOther: 9, toThird: 9, between: 1},
		"busy machines":                    {toOther: 40, toThird: 40, between: 1, noise: 30},
		"peers that report no round trips": {toOther: 40, toThird: 40, between: 1, onlyLeaderReports: true},
		"a dead peer":                      {toOther: 40, between: 1},
	} {
		s := newSim(t, 1, broken{})
		leader, other := s.roles(t)
		term := leader.core.Status().Term
		s.roundTrip = func(from, to uint64) cluster.RoundTrip {
			trip := c.toThird
			switch {
			case c.onlyLeaderReports && from != leader.id:
				trip = 0
			case from != leader.id && to != leader.id:
				trip = c.between
			case from == other.id || to == other.id:
				trip = c.toOther
			}
			return cluster.RoundTrip{Fastest: trip * time.Millisecond, Median: (trip + c.noise) * time.Millisecond}
		}
		s.run(s.now + 20*time.Second)
		if c.yields {
			term++
			_, _, err := other.find(other.core.Leader()).core.Transfer(leader.name())
			if err == nil {
				t.Errorf("%s: it may lead again", name)
			}
		}
		if leader.leads() == c.yields || other.core.Status().Term != term {
			t.Errorf("%s: %s", name, s.describe())
		}
	}
}

// Whatever the measurements say, a member that has yielded does not lead again for half a minute.
func TestSimLeaderThatAlwaysLooksFarMovesSeldom(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, _ := s.roles(t)
	term := leader.core.Status().Term
	s.roundTrip = func(from, to uint64) cluster.RoundTrip {
		trip := time.Millisecond
		if leader.find(from).leads() || leader.find(to).leads() {
			trip *= 40
		}
		return cluster.RoundTrip{Fastest: trip, Median: trip}
	}
	s.run(s.now + 2*time.Minute)
	const most = 2 * 4 // for each half of a minute, to both other members
	if changes := leader.core.Status().Term - term; changes == 0 || changes > most {
		t.Errorf("%d changes of the leader", changes)
	}
}
