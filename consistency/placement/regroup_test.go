package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// checkClosed returns an error if some controller is in two different sets of holders.
func checkClosed(m *Map) error {
	setOf := make(map[string]string)
	for _, sh := range m.Shards {
		var names []string
		for _, s := range sh.Assignments {
			names = append(names, s.Name)
		}
		slices.Sort(names)
		set := strings.Join(names, " ")
		for _, name := range names {
			if other, found := setOf[name]; found && other != set {
				return fmt.Errorf("%s holds shards of [%s] and of [%s]", name, set, other)
			}
			setOf[name] = set
		}
	}
	return nil
}

// step returns the next map, which has passed through its stored form, and has all its replicas filled.
func (f *fleet) step(t *testing.T, m *Map) *Map {
	next, err := Decode(m.Next(f.cs, f.stateOf, 0).Encode(), "")
	if err != nil {
		t.Fatal(err)
	}
	f.fill(next)
	return next
}

// The controllers join at once or in turn, have names in any order, and may be spread evenly over zones.
func TestSimGroupsStayClosedThroughGrowth(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 2))
		f, replicas := fleetOf(0), 2+r.IntN(3)
		zones := 1 + r.IntN(replicas)
		join := func() {
			f.join(fmt.Sprint("n", r.IntN(1000), "-", len(f.cs)), fmt.Sprint("z", len(f.cs)%replicas%zones))
		}
		for range replicas {
			join()
		}
		keyspaces := []string{"", "lock: shards=1", "lock: shards=5"}[r.IntN(3)]
		m := New(table(keyspaces, 8+r.IntN(25)), replicas, false, f.cs, 0)
		f.fill(m)
		for range 2 {
			for range replicas * (1 + r.IntN(2)) {
				join()
				f.cs[len(f.cs)-1].New = true
				for range r.IntN(3) * r.IntN(4) {
					if first := slices.IndexFunc(f.cs, func(c Controller) bool { return c.New }); first >= 0 && r.IntN(2) == 0 {
						f.cs[first].New = false
					}
					m = f.step(t, m)
				}
			}
			for i := range f.cs {
				f.cs[i].New = false
			}
			m, _ = f.settle(t, m)
			for _, err := range []error{checkClosed(m), f.check(m)} {
				if err != nil || m.Regrouping != nil {
					t.Fatalf("seed %d, %d controllers, %d replicas, %d zones: %v; the plan is %v", seed, len(f.cs), replicas, zones, err, m.Regrouping)
				}
			}
		}
	}
}

// Controllers that join together get their share, and no other replica moves.
func TestClosedGroupsCostNoFurtherMoves(t *testing.T) {
	f := fleetOf(3)
	m := New(table("", 16), 3, false, f.cs, 0)
	f.fill(m)
	for _, size := range []int{6, 9, 12} {
		before := len(f.cs)
		for len(f.cs) < size {
			f.join(fmt.Sprint("m", len(f.cs)), "")
			f.cs[len(f.cs)-1].New = true
		}
		var moves, share int
		for i := before; i < size; i++ {
			f.cs[i].New = false
			var more int
			m, more = f.settle(t, m)
			moves += more
		}
		for _, c := range f.cs[before:] {
			share += m.Held(c.Name)
		}
		if err := checkClosed(m); err != nil || moves != share || share != 16/(size/3)*3 {
			t.Errorf("at %d controllers, %d replicas have moved for a share of %d: %v", size, moves, share, err)
		}
	}
}

// scattered returns six controllers with a map as a release without Regrouping leaves it.
func scattered(t *testing.T) (*fleet, *Map) {
	f := fleetOf(7)
	m := New(table("", 16), 3, false, f.cs, 0)
	f.fill(m)
	f.cs[6].Replace, f.cs[6].AcceptsReplicas = true, false
	m, _ = f.settle(t, m)
	f.cs = f.cs[:6]
	if checkClosed(m) == nil {
		t.Fatal("the groups are closed")
	}
	return f, m
}

func TestScatteredReplicasAreNotRegrouped(t *testing.T) {
	f, m := scattered(t)
	if m.Next(f.cs, f.stateOf, 0) != m {
		t.Error("the map changes by itself")
	}
	f.ids++
	f.cs[0].ID = f.ids // a restart without data
	if _, moves := f.settle(t, m); moves != m.Held(f.cs[0].Name) {
		t.Errorf("a restart has moved %d replicas", moves)
	}
	f, m = scattered(t)
	for i := range 3 {
		f.join(fmt.Sprint("m", i), "")
	}
	if m, moves := f.settle(t, m); moves != m.Held("m0")+m.Held("m1")+m.Held("m2") {
		t.Errorf("growth has moved %d replicas", moves)
	}
}

// In a full cache, no controller gets more than its share, even for a while.
func TestRegroupingEvictsNothing(t *testing.T) {
	exceedsShare := func(shards int, isFull bool) (exceeds bool) {
		f := fleetOf(3)
		m := New(table("", shards), 3, false, f.cs, 0)
		f.fill(m)
		for i := range 6 {
			m, _ = f.settle(t, m)
			f.join(fmt.Sprint("m", i), "")
			for i := range f.cs {
				f.cs[i].HasSpare = func(*Map, int) bool { return !isFull }
			}
		}
		for range 40 {
			next := f.step(t, m)
			for _, c := range f.cs {
				exceeds = exceeds || next.Held(c.Name) > max(m.Held(c.Name), shards/3)
			}
			m = next
		}
		if err := f.check(m); err != nil || m.Regrouping != nil {
			t.Errorf("%d shards, full %v: %v; the plan is %v", shards, isFull, err, m.Regrouping)
		}
		return exceeds
	}
	exchanges := false
	for shards := 6; shards <= 30; shards += 3 {
		exchanges = exchanges || exceedsShare(shards, false)
		if exceedsShare(shards, true) {
			t.Errorf("with %d shards, a full controller exceeds its share", shards)
		}
	}
	if !exchanges {
		t.Error("no case needs an exchange")
	}
}

// A keyspace without eviction may have no room to exchange replicas. The new controllers still get their share.
func TestRegroupingEndsWithoutRoom(t *testing.T) {
	f, m := scattered(t)
	m.WasClosed = true
	for i := range f.cs {
		f.cs[i].HasRoom = func(*Map, int) bool { return false }
	}
	for i := range 3 {
		f.join(fmt.Sprint("m", i), "")
	}
	next, _ := f.settle(t, m)
	if err := f.check(next); err != nil || next.Regrouping != nil {
		t.Errorf("%v; the plan is %v", err, next.Regrouping)
	}
	for i, sh := range next.Shards {
		for _, s := range sh.Assignments {
			if !strings.HasPrefix(s.Name, "m") && !slices.Contains(m.Shards[i].Assignments, s) {
				t.Errorf("%s has got shard %d without room", s.Name, i+1)
			}
		}
	}
}

func TestRegroupingOutlastsAnAbsenceButNotALoss(t *testing.T) {
	for _, isLost := range []bool{false, true} {
		f := fleetOf(3)
		m := New(table("", 16), 3, false, f.cs, 0)
		f.fill(m)
		for i := range 3 {
			f.join(fmt.Sprint("m", i), "")
		}
		m = f.step(t, m)
		c := &f.cs[4]
		c.Alive, c.AcceptsReplicas, c.Replace, c.Exited = false, false, isLost, isLost
		m, _ = f.settle(t, m)
		if !isLost {
			c.Alive, c.AcceptsReplicas = true, true
			m, _ = f.settle(t, m)
		}
		if err := f.check(m); err != nil || m.Regrouping != nil || (checkClosed(m) != nil) != isLost {
			t.Errorf("lost %v: %v, %v; the plan is %v", isLost, err, checkClosed(m), m.Regrouping)
		}
	}
}

func TestNewShardsJoinTheClosedGroups(t *testing.T) {
	f := fleetOf(0)
	for _, name := range []string{"a", "c", "e"} {
		f.join(name, "")
	}
	m := New(table("", 16), 3, false, f.cs, 0)
	f.fill(m)
	for _, name := range []string{"b", "d", "f"} {
		f.join(name, "")
	}
	m, _ = f.settle(t, m)
	m, err := m.Change(table("lock: shards=4", 16), "lock:", f.cs, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := checkClosed(m); err != nil {
		t.Error(err)
	}
}

// The group of a and b has lost its third controller. The newcomer takes that place, and not a member of the intact group.
func TestIntactGroupIsNotBrokenUp(t *testing.T) {
	f, m := fleetOf(0), new(Map)
	for _, name := range []string{"a", "b", "c", "d", "e", "new"} {
		f.join(name, "")
	}
	for _, holders := range []string{"a b", "a b", "c d e"} {
		var sh Shard
		for name := range strings.FieldsSeq(holders) {
			sh.Assignments = append(sh.Assignments, Assignment{Name: name})
		}
		m.Shards = append(m.Shards, sh)
	}
	groups := bootstrapPlanner(m, f.cs, 0).formGroups(group{"a", "b", "c", "d", "e", "new"}, 3)
	if got, want := fmt.Sprint(groups), "[[a b new] [c d e]]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
