package gossip

import (
	"testing"

	"github.com/attunekv/attune/cluster"
)

// Membership gossip forgets a member after a day, whether it has left or failed. Only leaving makes the cluster smaller.
func TestOnlyLeavingShrinksTheCluster(t *testing.T) {
	const hash = 7
	listed := func(name string) cluster.Member { return cluster.Member{Name: name, Cluster: hash} }
	left := func(name string) cluster.Member { return cluster.Member{Name: name, Cluster: hash, Left: true} }
	var size clusterSize
	for _, step := range []struct {
		what  string
		peers []cluster.Member
		want  int
	}{
		{"it starts alone", nil, 3},
		{"one has left", []cluster.Member{left("n2")}, 2},
		{"that one is back", []cluster.Member{listed("n2")}, 3},
		{"it has left again", []cluster.Member{left("n2"), listed("n3")}, 2},
		{"it is forgotten", []cluster.Member{listed("n3")}, 2},
		{"another takes its place", []cluster.Member{listed("n3"), listed("n4")}, 3},
		{"both have failed, and are forgotten", nil, 3},
	} {
		if got := size.count(append(step.peers, cluster.Member{Self: true, Expect: 3}), hash); got != step.want {
			t.Errorf("%s: %d members, want %d", step.what, got, step.want)
		}
	}
}
