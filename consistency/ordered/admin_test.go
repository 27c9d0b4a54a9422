package ordered

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/test/simnet"
)

// A voter that the remaining members need for a quorum does not leave.
func TestTheLastOfAQuorumDoesNotLeave(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, true)
		dead, stays, leaver := g.members[0], g.members[1], g.members[2]
		eventually(t, func() error {
			if st := leaver.Status(); st.Voters != 3 {
				return fmt.Errorf("%d voters", st.Voters)
			}
			return nil
		})
		dead.close()
		eventually(t, func() error {
			if m, _ := leaver.cluster.Member(dead.ident.ID); m.Alive {
				return errors.New("the failure is not detected yet")
			}
			if err := leaver.LeaveForGood(); err == nil || errors.Is(err, group.ErrNoQuorum) {
				return fmt.Errorf("it would leave: %v", err)
			}
			return nil
		})
		leaver.do(leaver.op(attune.Set, "k", "v"))
		stays.want("k", "v")
	})
}

// A member that leaves for good waits for its removal: if it stopped as a voter, quorums would
// count it forever.
func TestLeaveForGoodIsConfirmed(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, true)
		leaver, stays := g.members[2], g.members[0]
		eventually(t, func() error {
			if st := stays.Status(); st.Voters != 3 {
				return fmt.Errorf("%d voters", st.Voters)
			}
			return leaver.LeaveForGood()
		})
		if _, err := leaver.cluster.Cluster().Inject(cluster.Fault{Kind: cluster.FaultPartition, Peers: []string{"n1", "n2"}}, leaveTimeout+3*time.Second); err != nil {
			t.Fatal(err)
		}
		leaver.close()
		eventually(t, func() error {
			if st := stays.Status(); st.Voters != 2 || st.Leader == "" {
				return fmt.Errorf("%d voters, leader %q", st.Voters, st.Leader)
			}
			return nil
		})
	})
}

// With two of three members lost for good, an operator forces a new cluster from the third one's
// data. New members join; those of the old cluster are rejected.
func TestForceNewCluster(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, true)
		a := g.members[0]
		a.do(a.op(attune.Set, "k", "v"))
		a.want("k", "v")
		if err := a.ForceNewCluster(); err == nil {
			t.Fatal("forced a new cluster although there is a leader")
		}
		for _, m := range g.members[1:] {
			m.kill()
		}
		eventually(t, a.Health0)
		call := &attune.Call{Deadline: time.Now().Add(300 * time.Millisecond)}
		wait(call, a.Barrier)
		if call.Err == nil {
			t.Error("read without a quorum")
		}
		eventually(t, a.ForceNewCluster)
		eventually(t, a.Health)
		a.want("k", "v")
		if res := a.do(a.op(attune.Set, "k", "w")); res[0].Status != attune.Stored {
			t.Error(res[0])
		}
		// One restarts with its old data and is rejected; one restarts empty and joins.
		g.members[1].o.DataDir = t.TempDir()
		g.start(g.members[1])
		g.members[1].want("k", "w")
		// The new cluster survives a restart of the forced member.
		a.close()
		g.start(a)
		a.want("k", "w")
	})
}

// All entries in the survivor's log are kept, known to be committed or not: the lost members may
// have committed and acknowledged them.
func TestForceNewClusterKeepsItsLog(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, true)
		a := g.members[0]
		a.do(a.op(attune.Set, "k", "v"))
		a.want("k", "v")
		if a.Status().Role != "leader" {
			t.Fatal("the member that bootstrapped the cluster is not the leader")
		}
		for _, m := range g.members[1:] {
			m.kill()
		}
		op := a.op(attune.Set, "k", "w")
		call := &attune.Call{Ops: []attune.Op{op}, Res: make([]attune.Result, 1), Deadline: time.Now().Add(300 * time.Millisecond)}
		wait(call, a.Write)
		if call.Res[0].Status == attune.Stored {
			t.Fatal("stored without a quorum")
		}
		eventually(t, a.ForceNewCluster)
		eventually(t, a.Health)
		a.want("k", "w")
	})
}

// A power failure may follow the loss of the peers: the survivor's data must be durable at every
// step of the recovery, under the id of the new cluster.
func TestForcedAndKilledAtOnce(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, true)
		a := g.members[0]
		a.do(a.op(attune.Set, "k", "v"))
		a.want("k", "v")
		old := a.ident.Cluster
		for _, m := range g.members[1:] {
			m.kill()
		}
		eventually(t, a.Health0)
		copied := filepath.Join(t.TempDir(), "data")
		forced := make(chan error)
		eventually(t, func() error {
			a.loop.post(func(c *group.Core) {
				err := a.force(c)
				if err == nil {
					err = os.CopyFS(copied, os.DirFS(a.o.DataDir))
				}
				forced <- err
			})
			return <-forced
		})
		a.kill()
		a.o.DataDir = copied
		g.start(a)
		a.want("k", "v")
		if st := a.Status(); a.ident.Cluster == old || st.Voters != 1 || len(st.Members) != 1 {
			t.Errorf("restarted in cluster %x, the old one was %x: %+v", a.ident.Cluster, old, st)
		}
	})
}
