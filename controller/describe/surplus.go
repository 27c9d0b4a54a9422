package describe

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/status"
)

// surplusPingTimeout is how long a member may take to show that it runs. attune ready waits twice as long by default.
const surplusPingTimeout = time.Second

// markSurplus sets [status.Member.Surplus] in a summary of this controller, if it may have come in the place of another member of
// its Raft group. One that has restarted with its data has not.
func (d *Describer) markSurplus(ctx context.Context, s *status.Summary) {
	c := d.Env.Cluster.Load()
	if c == nil || s.Raft == nil || d.Restarted {
		return
	}
	// While a cluster grows or shrinks, only some members announce its larger size. 1 is the default, and says nothing.
	listed, expect := c.Members(), d.Env.InUse().Expect
	for _, m := range listed {
		if !m.ForGood {
			expect = max(expect, m.Expect)
		}
	}
	if expect <= 1 || len(s.Members) <= expect {
		return
	}
	responding := respondingNames(ctx, c, listed) // gossip needs seconds to notice a crash
	if len(responding) < expect {
		return
	}
	for i := range s.Members {
		m := &s.Members[i]
		isCounted := m.Role != status.Outside && m.State != status.Left
		m.Surplus = isCounted && !slices.Contains(responding, m.Name)
	}
}

// respondingNames pings the members that are alive, and returns the names of those that respond, with this controller's own.
func respondingNames(ctx context.Context, c *cluster.Cluster, members []cluster.Member) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, surplusPingTimeout)
	defer cancel()
	responds := make([]bool, len(members))
	var pinging sync.WaitGroup
	for i, m := range members {
		pinging.Go(func() { responds[i] = m.Self || (m.Alive && c.Ping(ctx, m.ID) == nil) })
	}
	pinging.Wait()
	for i, m := range members {
		if responds[i] {
			names = append(names, m.Name)
		}
	}
	return names
}
