package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/status"
)

func TestQuorumRoundTrip(t *testing.T) {
	for _, c := range []struct {
		members string
		trips   []time.Duration // to n2, n3 and so on
		want    time.Duration
	}{
		{"ready", nil, 0},
		{"ready ready", []time.Duration{7}, 7},
		{"ready ready ready", []time.Duration{80, 1}, 1},
		{"ready ready ready", []time.Duration{80, 0}, 0},
		{"ready ready failed", []time.Duration{80, 0}, 80},
		{"ready failed failed", []time.Duration{0, 0}, 0},
		{"ready ready ready ready", []time.Duration{80, 1, 90}, 80},
		{"ready ready ready left", []time.Duration{80, 1, 0}, 1},
		{"ready ready ready ready ready", []time.Duration{80, 1, 90, 2}, 2},
	} {
		own := &clusterOf(c.members).Own
		for i, trip := range c.trips {
			own.Members[i+1].RoundTrip = trip
		}
		if have := QuorumRoundTrip(own); have != c.want {
			t.Errorf("%+v: %d", c, have)
		}
	}
}

func TestCompare(t *testing.T) {
	at := func(ms time.Duration) *status.Traits { return &status.Traits{QuorumRoundTrip: ms * time.Millisecond} }
	with := func(users string) *status.Traits { return &status.Traits{Users: users} }
	for name, c := range map[string]struct {
		traits []*status.Traits // n1 leads; nil is an earlier release
		want   []string
	}{
		"a far leader":               {[]*status.Traits{at(80), at(1), at(1)}, []string{"n1"}},
		"a far follower":             {[]*status.Traits{at(1), at(1), at(80)}, nil},
		"a leader in another zone":   {[]*status.Traits{at(9), at(1), at(1)}, nil},
		"three regions":              {[]*status.Traits{at(150), at(70), at(70)}, nil},
		"peers not measured yet":     {[]*status.Traits{at(80), at(0), at(0)}, nil},
		"earlier peers":              {[]*status.Traits{at(80), nil, nil}, nil},
		"other users":                {[]*status.Traits{with("a"), with("b"), with("b")}, []string{"n1"}},
		"no auth-file":               {[]*status.Traits{with("a"), with(""), with("a")}, []string{"n2"}},
		"the only auth-file":         {[]*status.Traits{with("a"), with(""), with("")}, []string{"n1"}},
		"users beside earlier peers": {[]*status.Traits{nil, with("a"), nil}, nil},
	} {
		s := &status.Survey{Cluster: *clusterOf("ready/leader ready/voter ready/voter")}
		for i, traits := range c.traits {
			s.Responses = append(s.Responses, status.Response{Name: fmt.Sprint("n", i+1), Traits: traits})
		}
		s.Troubles = Compare(s)
		v := Judge(&s.Cluster)
		var have []string
		for _, w := range v.Warnings {
			have = append(have, w.Controllers...)
		}
		if v.Status != "ok" || !slices.Equal(have, c.want) {
			t.Errorf("%s: %s, %v", name, v.Status, v.Warnings)
		}
	}
}

func TestStopOfAFarLeaderIsAdvisedOnlyIfItsShardsSurvive(t *testing.T) {
	for _, c := range []struct {
		replicas []status.CopyState // of n1, n2 and so on
		advice   string
	}{
		{[]status.CopyState{status.CopyServing}, "attune leave n1"},
		{[]status.CopyState{status.CopyServing, status.CopyServing}, "attune leave n1"},
		{[]status.CopyState{status.CopyServing, status.CopyServing, status.CopyFilling}, "attune leave n1"},
		{[]status.CopyState{status.CopyServing, status.CopyServing, status.CopyServing}, "stop it"},
	} {
		s := &status.Survey{Cluster: *clusterOf("ready/leader ready/voter ready/voter")}
		s.Own.Sharded = true
		s.Placement = &status.Placement{Shards: []status.ShardPlacement{{Leader: "n1"}}, Controllers: make([]status.ControllerLoad, 3)}
		for i, state := range c.replicas {
			s.Placement.Shards[0].Replicas = append(s.Placement.Shards[0].Replicas, status.Replica{Controller: fmt.Sprint("n", i+1), State: state})
		}
		for i, trip := range []time.Duration{time.Second, time.Millisecond, time.Millisecond} {
			traits := &status.Traits{QuorumRoundTrip: trip}
			s.Responses = append(s.Responses, status.Response{Name: fmt.Sprint("n", i+1), Traits: traits})
		}
		if troubles := Compare(s); len(troubles) != 1 || !strings.Contains(troubles[0].Detail, c.advice) {
			t.Errorf("%v: %+v", c.replicas, troubles)
		}
	}
}
