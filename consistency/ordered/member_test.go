package ordered

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/internal/tests/simnet"
)

// A member that leaves and restarts empty receives a state transfer.
func TestVolatileMemberReturns(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, false)
		m := g.members[0]
		for i := range 500 {
			m.do(m.op(attune.Set, fmt.Sprint("k", i), fmt.Sprint("v", i)))
		}
		for _, m := range g.members {
			m.close()
			other := g.members[0]
			if other == m {
				other = g.members[1]
			}
			other.do(other.op(attune.Set, "while away", m.o.Name))
			g.start(m)
			m.want("while away", m.o.Name)
			m.want("k77", "v77")
			g.equal()
		}
		eventually(t, func() error {
			if st := m.Status(); st.Voters != 3 || len(st.Members) != 3 {
				return fmt.Errorf("%+v", st)
			}
			return nil
		})
	})
}

// All members stop, and restart with their data.
func TestDurableMembersReturn(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, true)
		m := g.members[0]
		for i := range 500 {
			m.do(m.op(attune.Set, fmt.Sprint("k", i), fmt.Sprint("v", i)))
		}
		var wg sync.WaitGroup
		for _, m := range g.members {
			wg.Go(m.close)
		}
		wg.Wait()
		g.start(g.members...)
		for _, m := range g.members {
			m.want("k499", "v499")
		}
		g.equal()
	})
}

// remove has the first two of three members remove the other one.
func (g *peers) remove(id uint64) {
	eventually(g.t, func() error {
		for _, m := range g.members[:2] {
			m.loop.post(func(c *group.Core) { c.Remove(id) })
		}
		if st := g.members[0].Status(); st.Voters != 2 {
			return fmt.Errorf("%+v", st)
		}
		return nil
	})
}

// A member that was removed while it was down, and restarts with its log, is admitted again.
func TestRemovedWhileAway(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, true)
		a, away := g.members[0], g.members[2]
		id := away.ident.ID
		away.kill()
		g.remove(id)
		a.do(a.op(attune.Set, "k", "v"))
		g.start(away)
		eventually(t, func() error {
			if st := a.Status(); st.Voters != 3 {
				return fmt.Errorf("%+v", st)
			}
			return nil
		})
		away.want("k", "v")
	})
}

// A member that is removed without requesting it stops, with an error that names the remedy.
func TestRemovedMemberReportsAFatalError(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, false)
		gone := g.members[2]
		id := gone.ident.ID
		g.remove(id)
		select {
		case err := <-gone.Fatal():
			if !strings.Contains(err.Error(), "removed from its cluster") {
				t.Error(err)
			}
		case <-time.After(attunetest.Patience):
			t.Fatalf("the removed member still runs: %+v", gone.Status())
		}
		if _, err := gone.get("k"); err == nil {
			t.Error("the removed member serves reads")
		}
	})
}

// A controller that cannot reach the leader becomes a member, and gets all data, by way of
// another one.
func TestANewcomerThatCannotReachTheLeader(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, false)
		var leader, other *member
		for _, m := range g.members {
			if m.Status().Role == "leader" {
				leader = m
			} else {
				other = m
			}
		}
		if leader == nil {
			t.Fatal("no leader")
		}
		if res := leader.do(leader.op(attune.Set, "k", "1")); res[0].Status != attune.Stored {
			t.Fatal(res[0])
		}
		if _, err := leader.cluster.Cluster().Inject(cluster.Fault{Kind: cluster.FaultPartition, Peers: []string{other.o.Name}}, cluster.MaxFault); err != nil {
			t.Fatal(err)
		}
		other.close()
		g.start(other)
		other.want("k", "1")
		if res := other.do(other.op(attune.Set, "k", "2")); res[0].Status != attune.Stored {
			t.Error(res[0])
		}
		leader.want("k", "2")
		leader.cluster.Cluster().ClearFaults()
	})
}
