package describe

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/report/status"
)

func TestLagIsThatOfTheShardsWithKeys(t *testing.T) {
	follower := func(e *engines) { e.addGroup(consistency.Status{Commit: 30, Applied: 10}, true) }
	leader := func(e *engines) {
		e.addGroup(consistency.Status{Role: "leader", Last: 50, Members: []consistency.MemberStatus{{Match: 50}, {Match: 45}}}, true)
	}
	gossips := func(e *engines) {
		e.addGossip(consistency.GossipStatus{Peers: []consistency.PeerStatus{
			{Name: "n2", Alive: true, Behind: 3, Lag: 7},
			{Name: "n3", Alive: true, Equal: true},
			{Name: "n4", Alive: true, Heard: -1, Lag: 1000},
		}})
	}
	type shards []func(*engines)
	for name, c := range map[string]struct {
		shards shards
		want   [3]status.Figure // behind, ahead, differing
	}{
		"no replica":  {nil, [3]status.Figure{status.None, status.None, status.None}},
		"follower":    {shards{follower}, [3]status.Figure{20, status.None, status.None}},
		"both roles":  {shards{follower, leader}, [3]status.Figure{20, 5, status.None}},
		"gossip":      {shards{gossips, gossips}, [3]status.Figure{3, 7, 1}},
		"both levels": {shards{gossips, follower, leader}, [3]status.Figure{20, 7, 1}},
	} {
		e := newEngines()
		e.addGroup(consistency.Status{Commit: 1000}, false)
		for _, add := range c.shards {
			add(e)
		}
		if got := [3]status.Figure{e.lag.Behind, e.lag.Ahead, e.lag.Differing}; got != c.want {
			t.Errorf("%s: behind, ahead and differing are %v, want %v", name, got, c.want)
		}
	}
}

func TestLagOfAMemberIsItsLargestInTheGroupsLedHere(t *testing.T) {
	e := newEngines()
	add := func(role string, n2, n3 uint64) {
		members := []consistency.MemberStatus{{Name: "n1", Match: 100}, {Name: "n2", Match: n2}, {Name: "n3", Match: n3}}
		e.addGroup(consistency.Status{Role: role, Last: 100, Members: members}, true)
	}
	add("follower", 0, 0)
	add("leader", 90, 99)
	add("leader", 95, 60)
	if got, want := e.raftStatus().Lags, map[string]int64{"n1": 0, "n2": 10, "n3": 40}; !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestMemberIsComparedOverAllSharedShards(t *testing.T) {
	e := newEngines()
	e.addGroup(consistency.Status{}, false)
	for _, p := range []consistency.PeerStatus{{Lag: 1000}, {Alive: true, Heard: -1}, {Alive: true, Lag: 2, Offset: time.Second}, {Alive: true, Lag: 3}} {
		p.Name = "n2"
		e.addGossip(consistency.GossipStatus{Peers: []consistency.PeerStatus{p}})
	}
	for name, want := range map[string]string{"n2": "[differs 5 0 1s]", "n3": "[outside - - -]"} {
		m := e.member(members.Member{Name: name, ID: 7, Alive: true})
		if got := fmt.Sprint(m.Comparison.Columns()); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}
