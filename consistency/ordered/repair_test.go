package ordered

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/simnet"
)

// A value that one replica has lost is fetched from a peer; one that all have lost is evicted
// everywhere.
func TestLostBytes(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, false)
		lose := func(key string, members ...*member) {
			for _, m := range members {
				if err := m.backend.Delete(context.Background(), m.key(key)); err != nil {
					t.Fatal(err)
				}
			}
		}
		all := g.members
		for _, m := range all {
			m.do(m.op(attune.Set, "k", "v"), m.op(attune.Set, "n", "7"))
			for _, o := range all {
				o.want("k", "v") // and so has applied both
				o.want("n", "7")
			}
			lose("k", m)
			m.want("k", "v")
			if m.replica.Stats().Gone == 0 {
				t.Fatal("nothing was lost")
			}
			if it, err := m.replica.Get(context.Background(), m.key("k"), nil, false); err != nil || string(it.Value) != "v" {
				t.Errorf("fetched and not kept: %+v %v", it, err)
			}
			lose("n", m) // read-modify-write commands fetch the value, too
			if res := m.do(m.op(attune.Incr, "n", "")); res[0].Number != 8 {
				t.Errorf("incr of lost bytes: %+v", res[0])
			}
			for _, o := range all { // else bytes that arrive late are not lost
				o.want("n", "8")
			}
		}
		lose("k", all...)
		lose("n", all...)
		all[1].want("k", "")
		if res := all[2].do(all[2].op(attune.Incr, "n", "")); res[0].Status != attune.NotFound {
			t.Errorf("incr of a value that no replica has: %+v", res[0])
		}
		var evicted int64
		for _, m := range all {
			m.want("k", "")
			m.want("n", "")
			evicted += m.Repairs().Evicted
		}
		if evicted < 2 {
			t.Errorf("%d evictions of 2 are counted", evicted)
		}
		g.equal()
	})
}

// An item whose bytes one replica has lost is not evicted while a peer that may have them does not
// respond, because it or its backend is slow.
func TestLostBytesOfASilentPeer(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const callFetch = 3*cluster.MinKind + 3
		g := newGroup(t, 3, false)
		g.members[0].do(g.members[0].op(attune.Set, "n", "7"))
		var leader *member
		for _, m := range g.members {
			m.want("n", "7")
			if m.Status().Role == "leader" {
				leader = m
			}
		}
		if leader == nil {
			t.Fatal("no leader")
		}
		if err := leader.backend.Delete(context.Background(), leader.key("n")); err != nil {
			t.Fatal(err)
		}
		for _, m := range g.members {
			m.cluster.HandleCall(callFetch, func(context.Context, uint64, []byte) ([]byte, error) {
				return nil, errors.New("the backend is not there")
			})
		}
		if it, err := leader.get("n"); !errors.Is(err, repair.ErrSilent) {
			t.Errorf("a get of bytes that others may have: %+v, %v", it, err)
		}
		for _, op := range []attune.Op{leader.op(attune.Incr, "n", ""), leader.op(attune.Append, "n", "x")} {
			for _, m := range g.members { // forwarded commands are reported as not executed, too
				if res := m.do(op); res[0].Status != attune.Failed || failure.Find(res[0].Err.Error()) != group.ErrNoValue {
					t.Errorf("%v of bytes that others may have: %+v", op.Verb, res[0])
				}
			}
		}
		for _, m := range g.members {
			repair.NewFetcher(m.cluster, m.replica, m.census, m.machine, true) // it answers again
		}
		leader.want("n", "7")
		if res := leader.do(leader.op(attune.Incr, "n", "")); res[0].Number != 8 {
			t.Errorf("incr afterwards: %+v", res[0])
		}
		g.equal()
	})
}

// Read repair ends at the call's deadline.
func TestReadRepairEndsAtTheDeadline(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const callFetch = 3*cluster.MinKind + 3
		g := newGroup(t, 3, false)
		m := g.members[1]
		g.members[0].do(g.members[0].op(attune.Set, "n", "7"))
		m.want("n", "7")
		if err := m.backend.Delete(context.Background(), m.key("n")); err != nil {
			t.Fatal(err)
		}
		for _, other := range g.members {
			other.cluster.HandleCall(callFetch, func(context.Context, uint64, []byte) ([]byte, error) {
				<-t.Context().Done() // it responds too late
				return nil, t.Context().Err()
			})
		}
		it, err := m.replica.Get(t.Context(), m.key("n"), nil, false)
		if !errors.Is(err, replica.ErrMissing) {
			t.Fatalf("not lost: %v", err)
		}
		// Shorter than the timeout for one peer.
		c := &attune.Call{Deadline: time.Now().Add(20 * time.Millisecond), Res: make([]attune.Result, 1)}
		wait(c, func(c *attune.Call) bool { return m.ReadRepair(c, m.key("n"), it) })
		if !errors.Is(c.Err, group.ErrFetching) {
			t.Errorf("recovered %+v, %v", c.Res[0].Item, c.Err)
		}
	})
}

// A new member copies the values from a peer that has all. One that is not ready may still be copying
// them, and would send a part as if it were complete.
func TestValuesAreCopiedFromCompleteReplicas(t *testing.T) {
	t.Parallel()
	member := func(name string, ready bool) members.Member {
		return members.Member{Name: name, Alive: true, Cluster: 1, Ready: ready}
	}
	names := func(all []members.Member) (s string) {
		for _, m := range all {
			s += m.Name
		}
		return s
	}
	all := []members.Member{member("a", false), member("b", true), member("c", true), member("d", false)}
	all = append(all, members.Member{Name: "e", Alive: true, Cluster: 1, Self: true}, members.Member{Name: "f", Cluster: 1}, members.Member{Name: "g", Alive: true})
	for leader, want := range map[string][2]string{"": {"bc", "ad"}, "c": {"cb", "ad"}, "d": {"dbc", "a"}, "x": {"bc", "ad"}} {
		if whole, others := splitPeers(all, leader); names(whole) != want[0] || names(others) != want[1] {
			t.Errorf("%q leads: %q and %q, want %q", leader, names(whole), names(others), want)
		}
	}
}

// A restarted member must not serve a state transfer before it has loaded its data directory: the
// receiver would treat a partial or empty replica as complete.
func TestLoadingReplicaServesNoStateTransfer(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, true)
		away := g.members[2]
		id := away.ident.ID
		away.do(away.op(attune.Set, "k", "v"))
		away.want("k", "v")
		away.kill()
		open, begun, goOn := away.o.OpenReplica, make(chan struct{}), make(chan struct{})
		away.o.OpenReplica = func(o replica.Options) (*replica.Replica, error) {
			close(begun)
			<-goOn
			return open(o)
		}
		var wait sync.WaitGroup
		wait.Go(func() { g.start(away) })
		defer wait.Wait()
		defer close(goOn)
		<-begun
		eventually(t, func() error {
			stream, err := g.members[0].cluster.Stream(t.Context(), id, wire.StreamData, nil)
			if err == nil {
				defer stream.Close()
				_, err = g.members[0].replica.Transfer.Import(t.Context(), values.NoRetries(), stream)
			}
			if _, told := errors.AsType[*cluster.RemoteError](err); !told {
				return fmt.Errorf("got %v, want an error from the peer", err)
			}
			return nil
		})
	})
}

// A follower that has committed its own write is ahead of the leader. Neither of the two takes the other's answer for a loss.
func TestRepairWhileAFollowerIsAheadOfItsLeader(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, false)
		i := slices.IndexFunc(g.members, func(m *member) bool { return m.Status().Role == "leader" })
		leader, follower, third := g.members[i], g.members[(i+1)%3], g.members[(i+2)%3]
		cutOff := cluster.Fault{Kind: cluster.FaultPartition, Peers: []string{leader.o.Name, follower.o.Name}}
		getAhead := func(value string) {
			eventually(t, func() error { // a tick may send the acknowledgement at once
				third.cluster.Cluster().ClearFaults()
				follower.do(follower.op(attune.Set, "k", "old"))
				third.want("k", "old")
				time.Sleep(time.Millisecond) // until the leader knows that
				// Only the follower's acknowledgement lets the leader commit now, and it is held until the leader notices.
				if _, err := third.cluster.Cluster().Inject(cutOff, cluster.MaxFault); err != nil {
					t.Fatal(err)
				}
				follower.do(follower.op(attune.Set, "k", value))
				time.Sleep(time.Millisecond)
				if leader.machine.Applied() >= follower.machine.Applied() {
					return errors.New("the follower is not ahead")
				}
				return nil
			})
		}
		for _, m := range []*member{follower, leader} {
			getAhead(m.o.Name)
			key := m.key("k")
			if err := m.backend.Delete(context.Background(), key); err != nil {
				t.Fatal(err)
			}
			c := &attune.Call{Deadline: time.Now().Add(opTimeout), Res: make([]attune.Result, 1)}
			wait(c, func(c *attune.Call) bool { return m.ReadRepair(c, key, m.replica.Peek(key, false)) })
			if got := string(c.Res[0].Item.Value); c.Err != nil || got != m.o.Name || m.Repairs().Evicted != 0 {
				t.Errorf("%s reads %q, %v; %+v", m.o.Name, got, c.Err, m.Repairs())
			}
		}
		third.cluster.Cluster().ClearFaults()
	})
}
