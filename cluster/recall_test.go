package cluster

import (
	"fmt"
	"testing"
	"time"
)

func TestWhoIsRecalled(t *testing.T) {
	now := time.Now()
	failed := record{diedAt: now}
	for title, c := range map[string]struct {
		absent            record
		count, rank, want int
		listed            bool
	}{
		"enough to found a cluster": {absent: failed, count: 3, want: 3},
		"too few":                   {absent: failed, count: 2},
		"thousands":                 {absent: failed, count: 5000, want: maxRecalled},
		"others recall them":        {absent: failed, count: 3, rank: maxRecallers},
		"their join leads here":     {absent: failed, count: 3, listed: true},
		"long ago":                  {absent: record{diedAt: now.Add(-recallFor)}, count: 3},
		"left for good":             {absent: record{diedAt: now, leftAt: now, forGood: true}, count: 3},
		"stopped with data":         {absent: record{diedAt: now, leftAt: now, keepsData: true}, count: 3},
	} {
		self := newIdentity(Options{Name: "survivor", Expect: 4, Join: []string{"seed"}})
		self.hash.Store(Hash(testCluster))
		self.advertised.Store(&advertised{gossip: "127.0.0.1:1"})
		d := &discovery{self: self, members: self.newTable()}
		d.seeds.leadHere.Store(c.listed)
		for i := range c.count + c.rank {
			r := c.absent
			r.expect = 3
			r.name, r.join, r.alive = fmt.Sprint(i), self.joinHash, i < c.rank
			d.members.byName[r.name] = &r
		}
		if got := len(d.toRecall()); got != c.want {
			t.Errorf("%s: %d members are recalled, want %d", title, got, c.want)
		}
	}
}
