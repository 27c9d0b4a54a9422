package gossip

import (
	"bytes"
	"fmt"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

func eachGossipLevel(t *testing.T, f func(t *testing.T, causal bool)) {
	for _, causal := range []bool{false, true} {
		t.Run(map[bool]string{false: "eventual", true: "causal"}[causal], func(t *testing.T) { f(t, causal) })
	}
}

func TestSimAllCollectTombstones(t *testing.T) {
	eachGossipLevel(t, func(t *testing.T, causal bool) {
		for _, nodes := range []int{1, 2, 3, 7, 20} {
			n := newGCNet(t, simConfig{seed: 1, nodes: nodes, causal: causal, delay: 2 * time.Millisecond}, nil)
			n.set(0, "kept", "value")
			count := 500
			if nodes == 1 && !causal && !raceEnabled {
				count = 80_000
			}
			n.fill(count)
			full := n.nodes[0].replica.Stats().IndexBytes
			n.run(500 * time.Millisecond)
			if n.tombstones() == 0 {
				t.Fatal("no tombstones to collect")
			}
			n.eventually(20*time.Second, "nothing dead is left", n.forgotten)
			for _, m := range n.nodes {
				if st := m.replica.Stats(); st.Items != 1 || count > 500 && st.IndexBytes > full/2 {
					t.Errorf("%d items, %d bytes of index, and %d when it was full", st.Items, st.IndexBytes, full)
				}
				if m.core.gc.aborted > 0 {
					t.Errorf("%d collections failed: %s", m.core.gc.aborted, m.core.gc.waits)
				}
			}
		}
	})
}

// Expiry, eviction and a flush leave entries to collect, too.
func TestSimAllKindsOfTombstonesAreCollected(t *testing.T) {
	n := newGCNet(t, simConfig{seed: 1, nodes: 3}, nil)
	for i := range 30 {
		key := fmt.Sprint("k", i)
		n.nodes[i%3].do(attune.Op{Verb: attune.Set, Key: attune.Key{Text: []byte(key)}, Value: []byte("v"), Exptime: int64(i % 2)})
	}
	n.run(time.Second)
	for i := range 10 {
		n.nodes[i%3].evict(fmt.Sprint("k", 2*i))
	}
	n.eventually(30*time.Second, "nothing dead is left", func() bool {
		for _, m := range n.nodes {
			m.replica.Free(m.core.clock.now(), 1000)
		}
		return n.forgotten() && n.nodes[0].replica.Len() == 5
	})
	// Items older than the horizon are evicted just as it is committed.
	for i := 20; i < 30; i += 2 {
		n.nodes[i%3].evict(fmt.Sprint("k", i))
		n.run(300 * time.Millisecond)
	}
	n.eventually(30*time.Second, "the evicted are forgotten", func() bool { return n.forgotten() && n.nodes[0].replica.Len() == 0 })
}

// TestSimAbsentMembersAreWaitedFor: tombstones are kept until they return, or never will.
func TestSimAbsentMembersAreWaitedFor(t *testing.T) {
	eachGossipLevel(t, func(t *testing.T, causal bool) {
		for _, back := range []string{"healed", "restarted", "left"} {
			n := newGCNet(t, simConfig{seed: 2, nodes: 3, causal: causal}, nil)
			n.set(0, "k", "old")
			n.run(time.Second)
			if back == "healed" {
				n.partition(between(2))
			} else {
				n.crash(2)
			}
			n.run(3 * time.Second)
			n.nodes[0].delete("k")
			n.mustRun(time.Minute)
			if n.nodes[0].replica.Stats().Tombstones != 1 || n.nodes[1].replica.Stats().Tombstones != 1 {
				t.Fatalf("%s: the tombstone is gone while a member was away", back)
			}
			switch back {
			case "healed":
				n.partition(nil)
			case "restarted":
				n.restart(2)
			case "left":
				n.leave(2)
			}
			n.eventually(30*time.Second, "nothing dead is left", n.forgotten)
			for _, v := range n.shows("k") {
				if v != "" {
					t.Errorf("%s: it is back", back)
				}
			}
		}
	})
}

// expelled has a member return that was absent for too long.
func expelled(t testing.TB, causal bool, tune func(c *collector)) *gcNet {
	n := newGCNet(t, simConfig{seed: 3, nodes: 3, causal: causal}, func(c *collector) {
		c.maxAge = 20 * time.Second
		if tune != nil {
			tune(c)
		}
	})
	n.set(0, "deleted", "old")
	n.set(0, "replaced", "old")
	n.set(0, "kept", "kept")
	n.set(0, "struck", "old")
	n.run(time.Second)
	n.partition(between(2))
	n.run(3 * time.Second)
	n.nodes[0].delete("deleted")
	n.set(1, "replaced", "new")
	n.set(2, "early", "of the one away")
	n.nodes[2].delete("struck")
	for _, m := range n.nodes {
		m.core.ring.limit = 1 // else the updates would still be sent to it
	}
	n.set(0, "other", "v")
	n.set(1, "other", "v")
	n.run(50 * time.Second)
	n.set(2, "late", "of the one away")
	n.run(500 * time.Millisecond)
	return n
}

func TestExpelledMemberBringsNothingBack(t *testing.T) {
	eachGossipLevel(t, func(t *testing.T, causal bool) {
		n := expelled(t, causal, nil)
		if n.nodes[0].replica.Stats().Tombstones != 0 {
			t.Fatal("it was not expelled")
		}
		if n.nodes[2].replica.Collected() >= n.nodes[0].replica.Collected() {
			t.Error("a minority has horizon as well")
		}
		n.partition(nil)
		n.eventually(30*time.Second, "they agree, and forget", n.forgotten)
		n.mustRun(20 * time.Second)
		n.wantShown("deleted", "", "", "")
		n.wantShown("replaced", "new", "new", "new")
		n.wantShown("kept", "kept", "kept", "kept")
		n.wantShown("early", "", "", "")
		n.wantShown("late", "of the one away", "of the one away", "of the one away")
		n.wantShown("struck", "", "", "") // a delete of a fully replicated item is not lost
		if c := n.nodes[2].core; c.gc.lagging() || c.rec.obsolete != 2 {
			t.Errorf("behind %v, %d items dropped, want the two that no other member had", c.gc.lagging(), c.rec.obsolete)
		}
	})
}

// The checks detect a missing floor.
func TestWithoutTheFloorTheDeletedComeBack(t *testing.T) {
	eachGossipLevel(t, func(t *testing.T, causal bool) {
		n := expelled(t, causal, func(c *collector) { c.forgets = true })
		n.partition(nil)
		n.run(30 * time.Second)
		if n.wrong == "" {
			t.Errorf("nothing was seen: %q", n.shows("deleted"))
		}
	})
}

// TestSimExpiredReplacementKeepsTheOldAway: a value with a ttl replaced one that a member still
// has; it expired, and is collected.
func TestSimExpiredReplacementKeepsTheOldAway(t *testing.T) {
	eachGossipLevel(t, func(t *testing.T, causal bool) {
		for _, away := range []time.Duration{5 * time.Second, time.Minute} { // the latter is expelled
			n := newGCNet(t, simConfig{seed: 4, nodes: 3, causal: causal}, func(c *collector) { c.maxAge = 20 * time.Second })
			n.set(0, "k", "old")
			n.run(time.Second)
			n.partition(between(2))
			n.run(2 * time.Second)
			n.nodes[0].do(attune.Op{Verb: attune.Set, Key: attune.Key{Text: []byte("k")}, Value: []byte("new"), Exptime: 1})
			n.mustRun(away)
			n.partition(nil)
			n.eventually(40*time.Second, "they agree, and forget", func() bool {
				for _, m := range n.nodes {
					m.replica.Free(m.core.clock.now(), 100)
				}
				return n.forgotten() && n.nodes[0].replica.Len() == 0
			})
			n.mustRun(20 * time.Second)
			n.wantShown("k", "", "", "")
		}
	})
}

// starved is a member whose write has not reached its peers when the horizon is due.
func starved(t testing.TB, causal bool, tune func(c *collector)) *gcNet {
	n := newGCNet(t, simConfig{seed: 5, nodes: 3, causal: causal}, tune)
	n.fill(10)
	n.eventually(20*time.Second, "nothing dead is left", n.forgotten)
	n.set(0, "k", "old")
	n.run(time.Second)
	n.nodes[0].delete("k")
	n.run(100 * time.Millisecond)
	stop := n.now + 10*time.Second
	slow := n.nodes[2].id
	n.intercept = func(m *simNode, from uint64, kind byte, _ []byte) bool {
		return from == slow && n.now < stop && (kind == frameUpdates || kind == frameCellsOf || kind == frameRecords)
	}
	n.set(2, "k", "new")
	n.run(9 * time.Second)
	return n
}

func TestCutWaitsForEverythingBelowIt(t *testing.T) {
	eachGossipLevel(t, func(t *testing.T, causal bool) {
		n := starved(t, causal, nil)
		if n.nodes[0].core.gc.runs > 0 && n.nodes[0].replica.Stats().Tombstones == 0 {
			t.Error("the tombstone is gone, and not everything that is older is here")
		}
		n.eventually(20*time.Second, "they agree, and forget", n.forgotten)
		n.wantShown("k", "new", "new", "new")
	})
}

// The checks detect a collection that does not wait.
func TestWithoutWaitingWritesAreLost(t *testing.T) {
	n := starved(t, false, func(c *collector) { c.hasty = true })
	n.run(20 * time.Second)
	if got := n.shows("k"); got[0] == "new" {
		t.Errorf("it is not lost: %q", got)
	}
}

// orphaned has a controller that sent a delete, but no earlier update, to one peer and then
// crashed: no version vector covers the delete.
func orphaned(t testing.TB, tune func(c *collector)) *gcNet {
	n := newGCNet(t, simConfig{seed: 6, nodes: 4}, tune)
	n.set(0, "k", "old")
	n.run(5 * time.Second)
	for _, m := range n.nodes {
		m.core.rec.notBefore = time.Hour // reconciliation would repair it in an idle cluster; this one always has writes
	}
	dying := n.nodes[3]
	drop := true
	n.intercept = func(m *simNode, from uint64, kind byte, _ []byte) bool {
		return from == dying.id && kind == frameUpdates && (drop || m.slot != 1)
	}
	n.set(3, "lost", "v")
	n.run(20 * time.Millisecond)
	drop = false
	dying.delete("k")
	// It sends only its newest update.
	for _, p := range dying.core.peers {
		p.cursor = dying.core.ring.next() - 1
	}
	n.run(50 * time.Millisecond)
	n.leave(3)
	for i := range 200 {
		n.set(i%3, "busy", strconv.Itoa(i))
		n.run(100 * time.Millisecond)
	}
	return n
}

func TestUpdatesOfDepartedMembersAreGathered(t *testing.T) {
	n := orphaned(t, nil)
	n.wantShown("k", "", "", "")
	n.eventually(30*time.Second, "they agree, and forget", n.forgotten)
}

func TestWithoutGatheringUpdatesAreLost(t *testing.T) {
	n := orphaned(t, func(c *collector) { c.trusts = true })
	if got := n.shows("k"); got[0] == "" {
		t.Errorf("nothing is left over: %q", got)
	}
}

// TestSimCollectsUnderLoad: with writes everywhere all the time no two members ever hold the same
// data, and members join and leave.
func TestSimCollectsUnderLoad(t *testing.T) {
	for nodes, within := range map[int]time.Duration{
		4:  10 * time.Second,
		20: 45 * time.Second, // gathering is slow: all reconcile with one member, which serves few at a time
	} {
		if raceEnabled && nodes > fullMesh {
			continue
		}
		n := newGCNet(t, simConfig{seed: 7, nodes: nodes, delay: 5 * time.Millisecond, loss: 0.01}, nil)
		dead := 0
		for step := range 12_000 {
			m := n.nodes[step%nodes]
			key := fmt.Sprint("k", step)
			if m.core != nil && m.core.synced {
				m.set(key, []byte("v"))
				m.delete(key)
				dead++
			}
			switch step {
			case 3000:
				n.leave(nodes - 1)
			case 6000:
				n.restart(nodes - 2)
			}
			n.run(5 * time.Millisecond)
		}
		first := n.coordinator()
		if c := &first.core.gc; c.lastRun < first.mono()-within {
			t.Errorf("%d nodes: the last horizon was at %v of %v; waits for %q", nodes, c.lastRun, first.mono(), c.waits)
		}
		if left := first.replica.Stats().Tombstones; left > int64(within/(5*time.Millisecond)) {
			t.Errorf("%d nodes: %d of %d tombstones are kept", nodes, left, dead)
		}
		t.Logf("%d nodes: %s", nodes, n.sum())
		n.eventually(30*time.Second, "they agree, and forget", n.forgotten)
	}
}

// TestSimCoordinatorDiesHalfway: at any step, permanently or returning with its data.
func TestSimCoordinatorDiesHalfway(t *testing.T) {
	eachGossipLevel(t, func(t *testing.T, causal bool) {
		for step := stepPrepare; step <= stepCommit; step++ {
			for _, heals := range []bool{false, true} {
				n := newGCNet(t, simConfig{seed: uint64(step), nodes: 4, causal: causal}, func(c *collector) { c.maxAge = 10 * time.Second })
				n.set(0, "k", "old")
				n.run(5 * time.Second)
				first := n.coordinator()
				died := false
				n.intercept = func(m *simNode, from uint64, kind byte, body []byte) bool {
					if died && from == first.id && !heals {
						return true
					}
					if kind != frameGC || body[0] != step || died || from != first.id && m != first {
						return false
					}
					died = true // the peers' frames of this step are dropped
					if heals {
						n.partition(func(from, to int) bool { return (from == first.slot) != (to == first.slot) })
					} else {
						n.after(0, func() { n.leave(first.slot) })
					}
					return step != stepCommit // which one gets
				}
				n.nodes[1].delete("k")
				n.eventually(20*time.Second, "the coordinator died", func() bool { return died })
				n.mustRun(25 * time.Second) // its peers continue without it
				for _, m := range n.live() {
					if m != first && m.replica.Stats().Tombstones != 0 {
						t.Errorf("step %d, heals %v: %s still has a tombstone; waits for %q", step, heals, m.name, m.core.gc.waits)
					}
				}
				n.partition(nil)
				n.eventually(30*time.Second, "they agree, and forget", n.forgotten)
			}
		}
	})
}

// A commit that is lost is learnt from a digest.
func TestSimLostCommitIsLearntFromDigests(t *testing.T) {
	n := newGCNet(t, simConfig{seed: 8, nodes: 3}, nil)
	n.intercept = func(m *simNode, from uint64, kind byte, body []byte) bool {
		return kind == frameGC && body[0] == stepCommit
	}
	n.fill(100)
	n.eventually(20*time.Second, "nothing dead is left", n.forgotten)
	for _, m := range n.nodes {
		if m.core.reconciles > 0 {
			t.Error("it took a reconciliation")
		}
	}
}

func TestSimNoVersionIsIssuedBelowACut(t *testing.T) {
	n := newGCNet(t, simConfig{seed: 9, nodes: 3}, nil)
	n.intercept = func(m *simNode, from uint64, kind byte, body []byte) bool {
		return kind == frameGC && body[0] == stepCover // the promise is all there is
	}
	n.fill(10)
	n.eventually(20*time.Second, "a vow is given", func() bool { return n.nodes[0].core.gc.promise != nil })
	for _, m := range n.nodes {
		horizon := m.core.gc.promise.horizon
		m.core.clock.offset.Add(-3_600_000)
		if v := n.set(m.slot, fmt.Sprint("slow", m.slot), "v"); v <= horizon {
			t.Errorf("version %d, and promised none up to %d", v, horizon)
		}
	}
}

func TestSimCutIsRefused(t *testing.T) {
	n := newGCNet(t, simConfig{seed: 10, nodes: 3}, func(c *collector) { c.every = time.Hour })
	m, from := n.nodes[0], n.nodes[1].id
	c := &m.core.gc
	now := m.mono()
	good := gcFrame{step: stepPrepare, horizon: versionAt(m.core.clock.now() - 5000), participants: c.known}
	for _, bad := range []struct {
		name  string
		why   refusal
		frame func(f *gcFrame)
		undo  func()
	}{
		{"other members", refuseMembers, func(f *gcFrame) { f.participants++ }, nil},
		{"other horizon before", refuseBehind, func(f *gcFrame) { f.base = 5 }, nil},
		{"too new a horizon", refuseClock, func(f *gcFrame) { f.horizon = versionAt(m.core.clock.now() - 500) }, nil},
		{"one expelled is here", refuseAlive, func(f *gcFrame) {
			f.expelled = []uint64{n.nodes[2].id}
			f.participants ^= mix(n.nodes[2].id, 1)
		}, nil},
		{"expels me", refuseAlive, func(f *gcFrame) { f.expelled = []uint64{m.id} }, nil},
		{"newcomer", refuseUnsynced, func(*gcFrame) { m.core.synced = false }, func() { m.core.synced = true }},
		{"vow of another", refuseBusy, func(*gcFrame) { c.promise = &promise{coordinator: n.nodes[2].id} }, func() { c.promise = nil }},
	} {
		f := good
		bad.frame(&f)
		if a := c.prepare(from, &f, now); a.step != stepRefuse || a.why != bad.why {
			t.Errorf("%s: step %d, %q", bad.name, a.step, a.why)
		}
		if bad.undo != nil {
			bad.undo()
		}
	}
	if a := c.prepare(from, &good, now); a.step != stepFixed {
		t.Errorf("a valid request was rejected: %q", a.why)
	}
	if !c.bars(99) || c.bars(from) || !c.drops(99, frameUpdates) || c.drops(99, frameWant) || c.drops(from, frameUpdates) {
		t.Error("it accepts frames that it must drop, or the reverse")
	}
}

// TestSimTooManyTombstonesExpelSooner: memory must not fill with them. Both parts of a cluster may
// continue without the other then; the larger one's horizon wins.
func TestSimTooManyTombstonesExpelSooner(t *testing.T) {
	n := newGCNet(t, simConfig{seed: 11, nodes: 3}, func(c *collector) { c.maxTombstones = 1000 })
	n.set(0, "k", "old")
	n.fill(100)
	n.run(5 * time.Second)
	n.partition(between(2))
	n.nodes[0].delete("k")
	for i := range 3000 {
		slot := 2 * (i % 2)
		key := fmt.Sprint("k", i)
		n.nodes[slot].set(key, []byte("v"))
		n.nodes[slot].delete(key)
	}
	n.mustRun(20 * time.Second)
	for _, slot := range []int{0, 2} {
		if n.nodes[slot].replica.Stats().Tombstones < 1000 {
			t.Fatal("expelled too early")
		}
	}
	n.eventually(3*time.Minute, "both sides forget", func() bool { return n.tombstones() == 0 })
	n.set(0, "of the majority", "v")
	n.set(2, "of the minority", "v")
	n.set(0, "last", "v")
	n.nodes[0].delete("last") // there is something to horizon for
	n.mustRun(3 * time.Second)
	n.set(2, "newest", "v")
	n.partition(nil)
	n.eventually(time.Minute, "they agree, and forget", n.forgotten)
	n.wantShown("k", "", "", "")
	n.wantShown("of the majority", "v", "v", "v")
	n.wantShown("of the minority", "", "", "")
	n.wantShown("newest", "v", "v", "v")
}

func TestGCFrames(t *testing.T) {
	for _, f := range []gcFrame{
		{step: stepRequest},
		{step: stepRequest, expelled: []uint64{1, 7}},
		{step: stepPrepare, horizon: 9, base: 4, participants: 77, expelled: []uint64{3}},
		{step: stepFixed, horizon: 9, seq: 300, unsure: true, floor: 2},
		{step: stepCover, horizon: 9, gather: true, seqs: []dependency{{1, 5}, {2, 1 << 40}}},
		{step: stepCovered, horizon: 9, rest: 8},
		{step: stepCommit, horizon: 9},
		{step: stepRefuse, horizon: 9, why: refuseClock},
		{step: stepAbort, horizon: 9},
	} {
		b := f.append(nil)
		got, ok := parseGC(b)
		if !ok || !reflect.DeepEqual(got, f) {
			t.Errorf("step %d: %+v, %v, want %+v", f.step, got, ok, f)
		}
		for i := range b {
			if _, ok := parseGC(b[:i]); ok {
				t.Errorf("step %d: %d of %d bytes are taken for a frame", f.step, i, len(b))
			}
		}
		if _, ok := parseGC(append(b, 0)); ok {
			t.Errorf("step %d: a byte too many is not noticed", f.step)
		}
	}
}

func FuzzGCFrame(f *testing.F) {
	f.Add((&gcFrame{step: stepRequest, expelled: []uint64{1, 7}}).append(nil))
	f.Add((&gcFrame{step: stepPrepare, horizon: 9, base: 4, participants: 77, expelled: []uint64{3}}).append(nil))
	f.Add((&gcFrame{step: stepFixed, horizon: 9, seq: 300, unsure: true}).append(nil))
	f.Add((&gcFrame{step: stepCover, horizon: 9, gather: true, seqs: []dependency{{1, 5}}}).append(nil))
	f.Add((&gcFrame{step: stepRefuse, horizon: 9, why: refuseClock}).append(nil))
	s := newSimNet(simConfig{seed: 1, nodes: 2})
	s.run(time.Second)
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, ok := parseGC(b); ok && !bytes.Equal(got.append(nil), b) {
			t.Errorf("%x is read as %+v, which is %x", b, got, got.append(nil))
		}
		s.nodes[0].core.frame(s.nodes[1].id, frameGC, b) // with any content
	})
}

// BenchmarkPass measures a tick during a pass: writes wait.
func BenchmarkPass(b *testing.B) {
	s := newSimNet(simConfig{seed: 1, nodes: 1})
	m := s.nodes[0]
	for _, dead := range []bool{false, true} {
		b.Run(map[bool]string{false: "none-dead", true: "all-dead"}[dead], func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				b.StopTimer()
				for i := range minPassEntries {
					key := fmt.Sprint("k", i)
					if m.set(key, nil); dead {
						m.delete(key)
					}
				}
				all := m.core.clock.next(m.core.clock.now(), 0)
				b.StartTimer()
				for !m.replica.Collect(all, minPassEntries, func(h attune.KeyHash, was replica.Mark) { m.core.sketched(h, was, 0) }) {
				}
			}
		})
	}
}
