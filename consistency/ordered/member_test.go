package ordered

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/attunetest"
)

// A member that leaves and restarts empty receives a state transfer.
func TestVolatileMemberReturns(t *testing.T) {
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
}

// All members stop, and restart with their data.
func TestDurableMembersReturn(t *testing.T) {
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
}

// A member that was removed while it was down, and restarts with its log, is admitted again.
func TestRemovedWhileAway(t *testing.T) {
	g := newGroup(t, 3, true)
	a, away := g.members[0], g.members[2]
	id := away.core.id
	away.kill()
	for _, m := range g.members[:2] {
		m.post(func() { m.core.memb.leaves[id] = true })
	}
	eventually(t, func() error {
		if st := a.Status(); st.Voters != 2 {
			return fmt.Errorf("%+v", st)
		}
		return nil
	})
	a.do(a.op(attune.Set, "k", "v"))
	g.start(away)
	eventually(t, func() error {
		if st := a.Status(); st.Voters != 3 {
			return fmt.Errorf("%+v", st)
		}
		return nil
	})
	away.want("k", "v")
}

// A member that is removed without requesting it stops, with an error that names the remedy.
func TestRemovedMemberReportsAFatalError(t *testing.T) {
	g := newGroup(t, 3, false)
	gone := g.members[2]
	id := gone.core.id
	for _, m := range g.members[:2] {
		m.post(func() { m.core.memb.leaves[id] = true })
	}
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
}

// There are at most seven voters; further members are learners. A member that replaces a voter of
// the same name does not count as an additional one.
func TestSimSevenVoteAtMost(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	leader, n := s.nodes[0].core, s.nodes[2]
	if !s.whole() || !leader.leads() {
		t.Fatal(s.describe())
	}
	n.crash(true)
	n.starved = true
	n.boot(false)
	s.run(s.now + 5*time.Second)
	for fake := uint64(1000); len(leader.conf.GetVoters()) < maxVoters+1; fake++ {
		leader.conf.Voters = append(leader.conf.Voters, fake)
	}
	proposed := func() bool {
		leader.memb.until, leader.memb.full[n.id] = 0, leader.now
		leader.promote()
		return leader.memb.until != 0
	}
	if proposed() {
		t.Errorf("another one becomes a voter besides %d", len(leader.conf.GetVoters())-1)
	}
	leader.conf.Voters = leader.conf.Voters[:maxVoters]
	if !proposed() {
		t.Error("a restarted voter does not replace its previous instance")
	}
}

// A member may request its removal from one leader, be removed by another, and rejoin. The first
// leader must not remove it again when it is re-elected.
func TestSimFormerLeaderDropsMembershipRequests(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, other := s.roles(t)
	leader.core.handOver()
	leader.core.memb.leaves[other.id] = true
	leader.core.memb.joins[1<<40] = "n9"
	leader.core.memb.until = s.now + time.Hour // postpones membership changes
	s.run(s.now + 2*time.Second)
	if leader.core.leads() || !s.led() {
		t.Fatal("no leader transfer: " + s.describe())
	}
	if m := &leader.core.memb; len(m.leaves) != 0 || len(m.joins) != 0 {
		t.Errorf("still queued: leaves %v, joins %v", m.leaves, m.joins)
	}
	leader.core.receive(&inFrame{from: other.id, kind: frameLeave}) // arrives too late
	if len(leader.core.memb.leaves) != 0 {
		t.Error("a follower queued a membership request")
	}
}

// With two of three members lost for good, an operator forces a new cluster from the third one's
// data. New members join; those of the old cluster are rejected.
func TestForceNewCluster(t *testing.T) {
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
	if wait(call, a.Barrier); call.Err == nil {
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
}

// All entries in the survivor's log are kept, known to be committed or not: the lost members may
// have committed and acknowledged them.
func TestForceNewClusterKeepsItsLog(t *testing.T) {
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
	if wait(call, a.Write); call.Res[0].Status == attune.Stored {
		t.Fatal("stored without a quorum")
	}
	eventually(t, a.ForceNewCluster)
	eventually(t, a.Health)
	a.want("k", "w")
}

// A power failure may follow the loss of the peers: the survivor's data must be durable at every
// step of the recovery, under the id of the new cluster.
func TestForcedAndKilledAtOnce(t *testing.T) {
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
		a.post(func() {
			err := a.force()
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
}

// A new cluster may be forced during a membership change, even one that removes the survivor.
func TestSimForceInTheMiddleOfAChange(t *testing.T) {
	for name, change := range map[string]*pb.ConfChangeV2{
		"add a learner": {Changes: []*pb.ConfChangeSingle{{Type: pb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(77))}}},
		"swap two": {Changes: []*pb.ConfChangeSingle{
			{Type: pb.ConfChangeAddNode.Enum(), NodeId: new(uint64(77))}, {Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(2))},
		}},
		"remove the survivor": {Changes: []*pb.ConfChangeSingle{{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(1))}}},
		"replace the survivor": {Changes: []*pb.ConfChangeSingle{
			{Type: pb.ConfChangeAddNode.Enum(), NodeId: new(uint64(77))}, {Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(1))},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSim(t, 1, broken{})
			s.run(10 * time.Second)
			n := s.nodes[0]
			if !s.whole() || n.id != 1 {
				t.Fatal(s.describe())
			}
			for _, o := range s.nodes[1:] {
				o.crash(false)
			}
			s.run(s.now + 5*time.Second)
			c := n.core
			data, err := proto.Marshal(change)
			if err != nil {
				t.Fatal(err)
			}
			last, _ := c.store.LastIndex()
			hs, _, _ := c.store.InitialState()
			// The change is in the local log; whether it was committed is unknown.
			e := &pb.Entry{Type: pb.EntryConfChangeV2.Enum(), Term: hs.Term, Index: new(last + 1), Data: data}
			if err := c.store.Save(hs, []*pb.Entry{e}); err != nil {
				t.Fatal(err)
			}
			n.post(func() {
				if err := errors.Join(c.mayForce(), c.force()); err != nil {
					t.Error(err)
				}
			})
			s.run(s.now + 5*time.Second)
			var out *simOutput
			n.do(simInput{verb: attune.Set, key: "k", value: "v"}, func(o simOutput) { out = &o })
			s.run(s.now + time.Second)
			if out == nil || out.status != attune.Stored {
				t.Errorf("a write returned %+v: %s", out, s.describe())
			}
			if len(c.st.members) != 1 || len(c.conf.GetVoters()) != 1 || !c.voter(1) || len(c.conf.GetLearners()) > 0 || !c.serving() {
				t.Errorf("members %v: %s", c.st.members, s.describe())
			}
			if !n.durable {
				return
			}
			digest := n.rep.Digest()
			n.crash(false)
			n.restart()
			s.run(s.now + 5*time.Second)
			if c = n.core; !c.leads() || n.rep.Digest() != digest || len(c.st.members) != 1 {
				t.Errorf("after a restart: %v, %s", c.st.members, s.describe())
			}
		})
	}
}

// A cluster that expects more controllers than can vote is bootstrapped, too.
func TestSimMoreExpectedThanVoters(t *testing.T) {
	s := newSimOf(t, 1, maxVoters+2, broken{})
	s.run(time.Minute)
	for _, n := range s.nodes {
		if !n.core.serving() || len(n.core.conf.GetVoters()) != maxVoters {
			t.Fatal(s.describe())
		}
	}
}
