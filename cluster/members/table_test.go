package members

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// The table names the ids whose links are obsolete: those replaced, and those dead for long.
func TestMembersAreReplacedAndForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newTable(0)
		for _, step := range []struct{ id, replaced uint64 }{{2, 0}, {2, 0}, {4, 2}} {
			if got := m.Update("b", "h:1", Meta{ID: step.id}); got != step.replaced {
				t.Errorf("%d replaces %d, want %d", step.id, got, step.replaced)
			}
		}
		m.MarkDead("b")
		time.Sleep(forgetAfter)
		if gone := m.DropDead(); gone != nil || m.NameOf(4) != "b" || m.NameOf(2) != "" {
			t.Errorf("forgot %v; 4 is %q, and 2 is %q", gone, m.NameOf(4), m.NameOf(2))
		}
		time.Sleep(time.Second)
		if gone := m.DropDead(); !slices.Equal(gone, []uint64{4}) || m.NameOf(4) != "" {
			t.Errorf("forgot %v; 4 is %q", gone, m.NameOf(4))
		}
	})
}

// newTable returns the table of the controller a, which has the id 1 and belongs to a cluster.
func newTable(cluster uint64) *Table {
	own := Meta{ID: 1, Cluster: cluster}
	return NewTable(Self{
		Name: "a", ID: own.ID, Cluster: func() uint64 { return cluster },
		Member: func() Member { return own.OwnMember("a", "a:1", own.Reach()) },
	})
}

// signaled reports whether a receive from c succeeds at once.
func signaled(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestOnlyLivePeersOfThisClusterAreAlive(t *testing.T) {
	m := newTable(7)
	m.Update("d", "d:1", Meta{ID: 4, Cluster: 8, Ready: true})
	m.Update("c", "c:1", Meta{ID: 3, Cluster: 7, Ready: true})
	m.Update("b", "b:1", Meta{ID: 2, Ready: true, Zone: "east"})
	m.MarkDead("c")
	var got []string
	for _, one := range m.All() {
		got = append(got, fmt.Sprintln(one.Name, one.Self, one.Alive, one.Ready))
	}
	want := []string{"a true true false\n", "b false true true\n", "c false false false\n", "d false false false\n"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	for id, want := range map[uint64]Condition{2: {Alive: true, Ready: true, Zone: "east"}, 3: {}, 4: {}, 5: {}} {
		if got := m.Condition(id); got != want {
			t.Errorf("%d has the condition %+v, want %+v", id, got, want)
		}
	}
}

func TestEventsAreSignaled(t *testing.T) {
	m := newTable(0)
	for _, step := range []struct {
		event                 string
		happen                func()
		change, failure, loss bool
	}{
		{"a new peer", func() { m.Update("b", "b:1", Meta{ID: 2}) }, true, false, false},
		{"a broken connection", func() { m.NoteBroken(2) }, false, false, true},
		{"a death", func() { m.MarkDead("b") }, true, true, true},
		{"the same death", func() { m.MarkDead("b") }, false, false, false},
	} {
		next := m.NextChange()
		step.happen()
		got := [...]bool{signaled(next), signaled(m.Changes()), signaled(m.Failures()), signaled(m.Losses())}
		if want := [...]bool{step.change, step.change, step.failure, step.loss}; got != want {
			t.Errorf("%s signals %v, want %v", step.event, got, want)
		}
	}
}

func TestOnlyADeadMemberIsDropped(t *testing.T) {
	m := newTable(0)
	m.Update("b", "b:1", Meta{ID: 2})
	if _, err := m.Drop("b"); err == nil || !m.HasPeers() {
		t.Error("dropped a live member")
	}
	m.MarkDead("b")
	if gone, err := m.Drop("b"); err != nil || !slices.Equal(gone, []uint64{2}) || m.HasPeers() {
		t.Errorf("dropped %v, %v", gone, err)
	}
}

func TestGossipOutranksTheEndpointOfAHandshake(t *testing.T) {
	m := newTable(0)
	early := Endpoint{Addr: "early:1"}
	m.NoteUnlisted(2, early)
	if got := m.Endpoint(2); got != early {
		t.Errorf("ahead of gossip: %+v", got)
	}
	m.Update("b", "b:1", Meta{ID: 2, Peer: "b:2", TLS: true})
	m.NoteUnlisted(2, early)
	if got := m.Endpoint(2); got != (Endpoint{"b:2", true}) {
		t.Errorf("after gossip: %+v", got)
	}
	for id := range uint64(2 * maxUnlisted) {
		m.NoteUnlisted(10+id, early)
	}
	if len(m.unlisted) != maxUnlisted {
		t.Errorf("%d unlisted peers are kept", len(m.unlisted))
	}
}

// A new instance at another address does not prove that the former one has ended.
func TestFormerInstanceHasVacatedOnceItsAddressIsTaken(t *testing.T) {
	m := newTable(0)
	isFirst := func(id uint64) bool { return id == 2 }
	m.Update("b", "old:1", Meta{ID: 2})
	m.Update("b", "new:1", Meta{ID: 3})
	if m.HasVacated(isFirst) {
		t.Error("it may still run")
	}
	m.Update("c", "old:1", Meta{ID: 4})
	if !m.HasVacated(isFirst) {
		t.Error("another controller has its address")
	}
}

func TestOldestRestartingMemberComesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newTable(0)
		for i, name := range []string{"d", "c", "b", "A", "e"} {
			m.Update(name, name+":1", Meta{ID: uint64(2 + i)})
			time.Sleep(time.Second)
		}
		m.MarkDead("b")
		m.MarkDead("d")
		m.NoteBroken(m.IDOf("c"))
		for _, step := range []struct {
			wait time.Duration
			want string
		}{{0, "dcb"}, {suspectFor, "db"}, {recallFor, ""}} {
			time.Sleep(step.wait)
			absent, rank := m.MayBeRestarting()
			got := ""
			for _, one := range absent {
				got += one.Name
			}
			if got != step.want || rank != 1 {
				t.Errorf("after %v more: %q and rank %d, want %q and 1", step.wait, got, rank, step.want)
			}
		}
	})
}
