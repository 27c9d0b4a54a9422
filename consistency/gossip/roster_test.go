package gossip

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/collect"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/roster"
)

// formerEngine has the methods of Engine that the roster replaces, word for word, over a fake cluster.
type formerEngine struct {
	cluster, clock, core *fakeMembers
	o                    struct{ Shard *int }
	size                 clusterSize
	stopped              stopList
}

func (e *formerEngine) ClusterSize() int          { return int(e.size.counted.Load()) }
func (e *formerEngine) mayHaveUnknownPeers() bool { return false }

func (e *formerEngine) stoppedMembers(all []cluster.Member) []collect.Stopped {
	for _, m := range all {
		if m.Stopped && m.Cluster == e.cluster.Cluster().Hash() {
			e.stopped.add(collect.Stopped{ID: m.ID, Name: m.Name, Since: e.clock.Mono()})
		}
	}
	return e.stopped.without(func(s collect.Stopped) bool { return e.stopIsOver(s, all) })
}

func (e *formerEngine) stopIsOver(s collect.Stopped, all []cluster.Member) bool {
	age := e.clock.Mono() - s.Since
	if i := slices.IndexFunc(all, func(m cluster.Member) bool { return m.ID == s.ID }); i >= 0 {
		controller, _ := e.cluster.Member(s.ID)
		left := all[i].Left || controller.Left
		failedSince := !left && time.Since(controller.Died) < age // the peer that repeats the stop has missed the return
		return all[i].Alive || failedSince
	}
	if e.o.Shard != nil {
		return true // the map has given the replica up
	}
	replaced := slices.ContainsFunc(all, func(m cluster.Member) bool { return m.Name == s.Name })
	return replaced || age-stopKeptFor > e.core.TombstoneMaxAge()
}

func (e *formerEngine) memberList(all []cluster.Member, stopped []collect.Stopped) []peers.Member {
	var ms []peers.Member
	hash := e.cluster.Cluster().Hash()
	for _, m := range all {
		if !m.Self && !m.Left && m.Cluster == hash && !hasStopped(stopped, m.ID) {
			ms = append(ms, peers.Member{ID: m.ID, Name: m.Name, Alive: m.Alive, Release: m.Release})
		}
	}
	return ms
}

func (e *formerEngine) census() (live []cluster.Member, absent int) {
	members, expect := e.cluster.Members(), 0
	for _, m := range members {
		switch {
		case m.Self:
			expect = m.Expect
		case !m.Alive && !m.Left && m.Cluster == e.cluster.Cluster().Hash() && !e.core.Expelled(m.ID):
			absent++
		}
	}
	if e.mayHaveUnknownPeers() {
		absent = max(absent, 1)
	}
	live = ranked(members)
	// A member partitioned since its start does not know all peers.
	return live, max(absent, max(expect, e.ClusterSize())-len(live)-1)
}

type fakeMembers struct {
	slots  [7]cluster.Member // without an id, a slot is not listed
	exited uint64            // this controller has left, whatever its replica has announced
	began  time.Time
}

func (f *fakeMembers) Cluster() *fakeMembers          { return f }
func (f *fakeMembers) Hash() uint64                   { return 1 }
func (f *fakeMembers) Mono() time.Duration            { return time.Since(f.began) }
func (f *fakeMembers) TombstoneMaxAge() time.Duration { return time.Hour }
func (f *fakeMembers) Expelled(id uint64) bool        { return id%3 == 0 }

func (f *fakeMembers) Members() []cluster.Member {
	return slices.DeleteFunc(slices.Clone(f.slots[:]), func(m cluster.Member) bool { return m.ID == 0 })
}

func (f *fakeMembers) Member(id uint64) (cluster.Member, bool) {
	m := f.slots[id/10]
	m.Left = m.Left || id == f.exited
	return m, true
}

func TestRosterAnswersLikeTheEngine(t *testing.T) {
	for seed := range uint64(3000) {
		synctest.Test(t, func(t *testing.T) { compareWithRoster(t, seed) })
	}
}

func compareWithRoster(t *testing.T, seed uint64) {
	random, f := rand.New(rand.NewPCG(seed, 0)), &fakeMembers{began: time.Now()}
	f.slots[0] = cluster.Member{Name: "n0", ID: 1, Self: true, Alive: true, Cluster: 1, Expect: 1 + random.IntN(7)}
	e := &formerEngine{cluster: f, clock: f, core: f}
	e.size.former = random.IntN(8)
	r := roster.New(roster.Saved{Size: e.size.former})
	if seed%4 == 0 {
		e.o.Shard, r = new(int), roster.OfShard()
	}
	for step := range 100 {
		slot := 1 + random.IntN(6)
		m, name, id := &f.slots[slot], fmt.Sprint("n", slot), uint64(10*slot+random.IntN(2))
		switch event := random.IntN(10); event {
		case 0, 1:
			*m = cluster.Member{Name: name, ID: id, Alive: true, Cluster: 1}
		case 2, 3, 4:
			m.Alive, m.Left, m.Stopped, m.Died = false, event > 2, event > 3, time.Now()
		case 5:
			*m = cluster.Member{}
		case 6:
			m.Cluster = random.Uint64N(3)
		case 7:
			s := roster.Stop{ID: id, Name: name, Since: f.Mono() - time.Duration(random.IntN(30))*time.Hour}
			if r.AddStop(s) != e.stopped.add(collect.Stopped(s)) {
				t.Fatalf("seed %d, step %d: only one takes %v for new", seed, step, s)
			}
		case 8:
			f.exited = id
		case 9:
			time.Sleep(time.Duration(random.IntN(15)) * time.Hour)
		}
		listing := roster.Listing{Members: f.Members(), Cluster: 1}
		stopped := e.stoppedMembers(listing.Members)
		if e.o.Shard == nil {
			e.size.count(listing.Members, stopped, 1)
		}
		_, absent := e.census()
		want := fmt.Sprint(e.memberList(listing.Members, stopped), stopped, e.ClusterSize(), e.size.unseen.Load(), e.size.current.Load(), absent)
		v := r.Update(roster.Input{Listing: listing, Controller: f.Member, Now: time.Now(), Mono: f.Mono(), TombstoneMaxAge: time.Hour})
		if got := fmt.Sprint(v.Peers, v.Stopped, v.Size, v.Unmet, v.Saved.Size, v.AbsentHolders(listing, f.Expelled)); got != want {
			t.Fatalf("seed %d, step %d:\n got %s\nwant %s", seed, step, got, want)
		}
	}
}
