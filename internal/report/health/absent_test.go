package health

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/report/status"
)

func TestAdviceOnLostControllers(t *testing.T) {
	const oneLost, twoLost = "ready/leader ready/voter failed/voter", "alive/voter alive/voter failed/voter failed/voter"
	const recoverAt = "attune recover --force-new-cluster --controller "
	for name, c := range map[string]struct {
		members, longestLog string
		shards              *status.Shards
		leave               bool
		command             string
	}{
		"linearizable":         {members: oneLost, leave: true},
		"eventual":             {members: "ready/self ready/equal failed/unknown", leave: true},
		"shards":               {members: oneLost, shards: &status.Shards{Short: 1}, leave: true},
		"a shard needs it":     {members: oneLost, shards: &status.Shards{Unavailable: 1}},
		"an election":          {members: "alive/voter alive/voter failed/voter", longestLog: "n2"},
		"no quorum":            {members: twoLost, longestLog: "n2", command: recoverAt + "n2"},
		"a survivor is silent": {members: twoLost},
		"no quorum for shards": {members: twoLost, shards: &status.Shards{}, command: recoverAt + "n1"},
	} {
		cluster := clusterOf(c.members)
		cluster.LongestLog, cluster.Shards, cluster.Own.Sharded = c.longestLog, c.shards, c.shards != nil
		d := Judge(cluster).Degraded
		if leave := strings.Contains(fmt.Sprint(d.Next), "attune leave n3"); leave != c.leave || d.Command != c.command {
			t.Errorf("%s: %+v", name, d)
		}
	}
}
