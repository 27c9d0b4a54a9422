package cluster

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/cluster/members"
)

func TestWhoIsRecalled(t *testing.T) {
	for title, c := range map[string]struct {
		count, rank, want int
		listed            bool
		ago               time.Duration
		left              *members.Departure
	}{
		"enough to found a cluster": {count: 3, want: 3},
		"too few":                   {count: 2},
		"thousands":                 {count: 5000, want: maxRecalled},
		"others recall them":        {count: 3, rank: maxRecallers},
		"their join leads here":     {count: 3, listed: true},
		"long ago":                  {count: 3, ago: 10 * time.Minute},
		"left for good":             {count: 3, left: &members.Departure{ForGood: true}},
		"stopped with data":         {count: 3, left: &members.Departure{KeepsData: true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			self := newIdentity(Options{Name: "survivor", Expect: 4, Join: []string{"seed"}})
			self.hash.Store(Hash(testCluster))
			self.advertised.Store(&advertised{gossip: "127.0.0.1:1"})
			d := &discovery{self: self, members: self.newTable()}
			d.seeds.leadHere.Store(c.listed)
			for i := range c.count + c.rank {
				name, id := fmt.Sprint(i), uint64(1+i)
				d.members.Update(name, "", members.Meta{ID: id, Expect: 3, Join: self.joinHash})
				if c.left != nil {
					c.left.At = time.Now()
					d.members.MarkLeft(id, *c.left)
				}
				if i >= c.rank {
					d.members.MarkDead(name)
				}
			}
			time.Sleep(c.ago)
			if got := len(d.toRecall()); got != c.want {
				t.Errorf("%s: %d members are recalled, want %d", title, got, c.want)
			}
		})
	}
}
