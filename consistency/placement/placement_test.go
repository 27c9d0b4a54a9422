package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// fleet simulates the controllers of a cluster.
type fleet struct {
	cs     []Controller
	filled map[replica]bool // those that have the data
	given  map[replica]bool // those that were given up, and deleted if their controller runs
	ids    uint64
}

type replica struct {
	shard int
	Assignment
}

func (f *fleet) join(name, zone string) {
	f.ids++
	f.cs = append(f.cs, Controller{Name: name, ID: f.ids, Zone: zone, Alive: true, AcceptsReplicas: true})
}

func (f *fleet) stateOf(shard int, s Assignment) State {
	i := slices.IndexFunc(f.cs, func(c Controller) bool { return c.Name == s.Name })
	switch {
	case i < 0 || !f.cs[i].Alive || f.cs[i].ID != s.ID:
		return Absent
	case f.filled[replica{shard, s}]:
		return Serving
	case f.given[replica{shard, s}]:
		return Released
	}
	return Absent
}

// fill completes all possible copies of replicas, and ends those that were given up.
func (f *fleet) fill(m *Map) {
	clear(f.filled)
	f.given = make(map[replica]bool)
	for i := range m.Shards {
		for _, s := range m.Shards[i].Outgoing {
			f.given[replica{i + 1, s}] = true
		}
		for _, s := range m.Shards[i].Assignments {
			f.filled[replica{i + 1, s}] = true
		}
	}
}

// settle returns what m becomes if nothing happens to the controllers, and how many replicas moved.
func (f *fleet) settle(t *testing.T, m *Map) (*Map, int) {
	moves := 0
	for range 1000 {
		next := m.Next(f.cs, f.stateOf, 0)
		if next == m {
			return m, moves
		}
		if err := next.Check(); err != nil {
			t.Fatal(err)
		}
		for i := range m.Shards {
			for _, s := range next.Shards[i].Assignments {
				if !slices.Contains(m.Shards[i].Assignments, s) {
					moves++
				}
			}
		}
		m = next
		f.fill(m)
	}
	t.Fatal("the map does not converge")
	return nil, 0
}

// check returns why m breaks a bound.
func (f *fleet) check(m *Map) error {
	held := make(map[string]int)
	able, zones := 0, make(map[string]bool)
	for _, c := range f.cs {
		if c.AcceptsReplicas && !c.Replace {
			able++
			zones[c.Zone] = true
			held[c.Name] = 0
		}
	}
	for i, sh := range m.Shards {
		in := make(map[string]bool)
		var names []string
		for _, s := range sh.Assignments {
			c := f.cs[slices.IndexFunc(f.cs, func(c Controller) bool { return c.Name == s.Name })]
			in[c.Zone] = true
			names = append(names, s.Name)
			held[s.Name]++
			if c.Replace || c.ID != s.ID {
				return fmt.Errorf("shard %d is on %s, which is gone", i+1, s.Name)
			}
		}
		slices.Sort(names)
		if len(slices.Compact(names)) != len(sh.Assignments) || len(sh.Assignments) != min(m.Replicas, able) {
			return fmt.Errorf("shard %d is on %v", i+1, names)
		}
		if len(in) < min(len(zones), len(sh.Assignments)) && len(zones) > 1 {
			return fmt.Errorf("shard %d is in %d zones of %d", i+1, len(in), len(zones))
		}
	}
	if len(zones) == 1 {
		loads := []int{}
		for _, n := range held {
			loads = append(loads, n)
		}
		if slices.Max(loads)-slices.Min(loads) > 1 {
			return fmt.Errorf("controllers hold %v", held)
		}
	}
	return nil
}

// Whatever happens to the controllers, the bounds hold once the map has converged, and a replica
// that was given up never returns under its id.
func TestSimBounds(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 1))
		zones := 1 + r.IntN(3)
		f := &fleet{filled: make(map[replica]bool)}
		zone := func() string {
			if zones == 1 {
				return ""
			}
			return fmt.Sprint("z", r.IntN(zones))
		}
		for i := range 1 + r.IntN(6) {
			f.join(fmt.Sprint("n", i), zone())
		}
		m := New(table("", 1+r.IntN(40)), 1+r.IntN(4), false, f.cs, 0)
		if err := f.check(m); err != nil && zones == 1 {
			t.Fatalf("seed %d, founded: %v", seed, err)
		}
		f.fill(m)
		had, gave := make(map[replica]bool), make(map[replica]bool)
		for step := range 30 {
			var what string
			switch c := &f.cs[r.IntN(len(f.cs))]; r.IntN(5) {
			case 0:
				f.join(fmt.Sprintf("m%d", step), zone())
				what = "a newcomer"
			case 1:
				if c.Alive {
					f.ids++
					c.ID, what = f.ids, c.Name+" has lost its data"
				}
			case 2:
				if alive := slices.ContainsFunc(f.cs, func(o Controller) bool { return o.Name != c.Name && !o.Replace }); alive && !c.Replace {
					c.Alive, c.Replace, c.AcceptsReplicas, c.Exited, what = false, true, false, true, c.Name+" has exited"
				}
			case 3:
				if c.Replace {
					f.ids++
					c.ID, c.Alive, c.Replace, c.AcceptsReplicas, c.Exited, what = f.ids, true, false, true, false, c.Name+" is back"
				}
			case 4:
				m.Replicas = 1 + r.IntN(4)
				what = fmt.Sprint(m.Replicas, " replicas")
			}
			var moves int
			m, moves = f.settle(t, m)
			if err := f.check(m); err != nil {
				t.Fatalf("seed %d, step %d, %s: %v", seed, step, what, err)
			}
			if what == "" && moves > 0 {
				t.Errorf("seed %d, step %d: %d replicas moved for nothing", seed, step, moves)
			}
			has := make(map[replica]bool)
			for i, sh := range m.Shards {
				for _, s := range sh.Assignments {
					has[replica{i, s}] = true
					if gave[replica{i, s}] {
						t.Fatalf("seed %d: %v of shard %d has returned", seed, s, i+1)
					}
				}
			}
			for r := range had {
				gave[r] = gave[r] || !has[r]
			}
			had = has
		}
	}
}

// A newcomer gets its share, and no replica moves that need not.
func TestNoMoreMovesThanTheExcess(t *testing.T) {
	f := &fleet{filled: make(map[replica]bool)}
	for i := range 5 {
		f.join(fmt.Sprint("n", i), "")
	}
	m := New(table("", 64), 3, false, f.cs, 0)
	f.fill(m)
	f.join("n5", "")
	m, moves := f.settle(t, m)
	if err := f.check(m); err != nil || moves != 32 {
		t.Errorf("%d replicas of 192 moved to the sixth controller, %v", moves, err)
	}
	// A controller that is briefly absent keeps its replicas.
	f.cs[0].Alive, f.cs[0].AcceptsReplicas = false, false
	if next := m.Next(f.cs, f.stateOf, 0); next != m {
		t.Error("an absence changed the map")
	}
}

// While a replica is filled, its shard keeps the others, and no controller fills many at a time.
func TestOneThingAtATime(t *testing.T) {
	f := &fleet{filled: make(map[replica]bool)}
	for i := range 3 {
		f.join(fmt.Sprint("n", i), "")
	}
	m := New(table("", 32), 2, false, f.cs, 0)
	f.fill(m)
	f.join("n3", "")
	next := m.Next(f.cs, f.stateOf, 0)
	for range 10 { // nothing is filled meanwhile
		next = next.Next(f.cs, f.stateOf, 0)
	}
	got := 0
	for i, sh := range next.Shards {
		serving := 0
		for _, s := range sh.Assignments {
			if f.stateOf(i+1, s) == Serving {
				serving++
			} else {
				got++
			}
		}
		if serving == 0 {
			t.Errorf("shard %d has no replica that serves", i+1)
		}
	}
	if got == 0 || got > maxFilling {
		t.Errorf("%d replicas are filled at a time", got)
	}
}

// A shard whose data is certainly lost restarts empty; one whose data may still exist does not.
func TestLostShards(t *testing.T) {
	for _, kept := range []bool{false, true} {
		f := &fleet{filled: make(map[replica]bool)}
		for i := range 4 {
			f.join(fmt.Sprint("n", i), "")
			f.cs[i].Durable = kept
		}
		m := New(table("", 4), 1, false, f.cs, 1)
		f.fill(m)
		lose := slices.IndexFunc(f.cs, func(c Controller) bool { return c.Name == m.Shards[0].Assignments[0].Name })
		f.cs[lose].Alive, f.cs[lose].Replace, f.cs[lose].AcceptsReplicas = false, true, false
		next := m.Next(f.cs, f.stateOf, 2)
		if next.Shards[0].Founded == 2 {
			t.Errorf("kept on disk %v: the shard begins anew, and its controller is only silent", kept)
		}
		f.cs[lose].Exited = true
		if anew := m.Next(f.cs, f.stateOf, 2).Shards[0].Founded == 2; anew == kept {
			t.Errorf("kept on disk %v: after an exit the shard begins anew: %v", kept, anew)
		}
		f.cs[lose].Exited = false
		f.cs[lose].Alive, f.cs[lose].Replace, f.cs[lose].AcceptsReplicas, f.cs[lose].ID = true, false, true, 99
		next = m.Next(f.cs, f.stateOf, 3)
		sh := next.Shards[0]
		if sh.Founded != 3 || len(sh.InitialMembers) != 1 || sh.InitialMembers[0].Incarnation == 1 || !slices.Equal(sh.InitialMembers, sh.Assignments) {
			t.Errorf("its controller has returned without it: %+v", sh)
		}
		if next.Shards[1].Founded != 1 {
			t.Error("another shard begins anew")
		}
	}
}

// The other one of two replicas does not wait long for one that is away.
func TestPairs(t *testing.T) {
	for replicas := 1; replicas <= 3; replicas++ {
		f := &fleet{filled: make(map[replica]bool)}
		for i := range 5 {
			f.join(fmt.Sprint("n", i), "")
		}
		m := New(table("", 8), replicas, false, f.cs, 0)
		f.fill(m)
		f.cs[0].Alive, f.cs[0].AcceptsReplicas, f.cs[0].Unreachable = false, false, true
		if changed := m.Next(f.cs, f.stateOf, 0).Held("n0") != m.Held("n0"); changed != (replicas == 2) {
			t.Errorf("with %d replicas, those of a controller that is away are replaced: %v", replicas, changed)
		}
	}
}

// The only holder of a shard is down for long, and a former holder is back with its replica.
func TestFormerHolderIsNoReasonToReplaceTheOnlyOne(t *testing.T) {
	for state, wantReplaced := range map[State]bool{Stalled: false, Serving: true} {
		f := &fleet{}
		for i := range 3 {
			f.join(fmt.Sprint("n", i), "")
		}
		m := New(table("", 1), 2, false, f.cs, 0)
		sh := &m.Shards[0]
		m.Replicas, sh.Assignments, sh.Outgoing = 1, sh.Assignments[:1], sh.Assignments[1:]
		f.cs[0].Alive, f.cs[0].AcceptsReplicas, f.cs[0].Unreachable, f.cs[0].Replace = false, false, true, true
		stateOf := func(_ int, s Assignment) State {
			if s == sh.Outgoing[0] {
				return state
			}
			return Absent
		}
		if replaced := m.Next(f.cs, stateOf, 0).Held("n0") == 0; replaced != wantReplaced {
			t.Errorf("the former holder is in state %d, and the only one is replaced: %v", state, replaced)
		}
	}
}

// An assignment that was given up stays in the map while its controller is silent, up to a bound.
func TestSilentAssignmentsStayListed(t *testing.T) {
	f := &fleet{filled: make(map[replica]bool)}
	for i := range 3 {
		f.join(fmt.Sprint("n", i), "")
	}
	m := New(table("", 1), 3, false, f.cs, 0)
	f.fill(m)
	for silent := 1; silent <= maxOutgoing+2; silent++ {
		last := &f.cs[len(f.cs)-1]
		last.Alive, last.Replace, last.Unreachable, last.AcceptsReplicas = false, true, true, false
		f.join(fmt.Sprint("m", silent), "")
		m, _ = f.settle(t, m)
		if len(m.Shards[0].Outgoing) != min(silent, maxOutgoing) {
			t.Fatalf("%d controllers are silent: %+v", silent, m.Shards[0])
		}
	}
	m = m.Recover(nil, f.cs, 0)
	if m.Moving() {
		t.Errorf("an operator has declared them lost: %+v", m.Shards[0])
	}
}
