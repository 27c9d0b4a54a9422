package collect

import (
	"bytes"
	"fmt"
	"math"
	"reflect"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/room"
)

func newReplica(t testing.TB) *replica.Replica {
	b, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return replica.Open(replica.Options{Backend: b, Seed: 1, Gen: 1, Tombstones: true})
}

// nowhere is a network that loses everything.
type nowhere struct{}

func (nowhere) Send(uint64, cluster.Class, byte, []byte) bool               { return true }
func (nowhere) SendJoined(uint64, cluster.Class, byte, []byte, []byte) bool { return true }
func (nowhere) Congested(uint64) bool                                       { return false }
func (nowhere) Progress() uint64                                            { return 0 }
func (nowhere) Sync(*peers.Peer, func(error))                               {}

// newCollector is that of member 1 of three.
func newCollector(t testing.TB) *Collector {
	clock := hlc.New(1, 1_800_000_000_000, func() time.Duration { return time.Minute })
	st := state.New(state.Options{ID: 1, Replica: newReplica(t), Clock: clock, Log: zap.NewNop()})
	st.Synced, st.MaxSkew = true, time.Second
	table := &peers.Table{Self: 1}
	table.Set([]peers.Member{{ID: 2, Alive: true}, {ID: 3, Alive: true}}, nil)
	c := New(st, table, nowhere{}, nowhere{}, Options{})
	c.CheckMembers(time.Minute)
	return c
}

// A member drops a tombstone after the commit, and not before. Without its promise it must reconcile.
func TestTombstonesAreDroppedAfterTheCommit(t *testing.T) {
	for _, promised := range []bool{true, false} {
		c := newCollector(t)
		horizon := hlc.VersionAt(c.state.Clock.Now() - 5000)
		tombstone := attune.Change{Key: attune.Key{Hash: attune.KeyHash{1, 2}}, Item: attune.Item{Deleted: true}, Prior: attune.AnyVersion}
		tombstone.Stamp(horizon - 1)
		c.state.Merge(&tombstone, 0)
		if promised {
			c.Step(2, (&frame{step: StepPrepare, horizon: horizon, participants: c.known}).append(nil))
			c.Step(2, (&frame{step: StepCover, horizon: horizon}).append(nil))
		}
		if n := c.state.Replica.Stats().Tombstones; n != 1 || (c.Promised() == horizon) != promised {
			t.Fatalf("promised %v: %d tombstones before the commit, %+v", promised, n, c.Stats())
		}
		c.Step(2, (&frame{step: StepCommit, horizon: horizon}).append(nil))
		if n := c.state.Replica.Stats().Tombstones; (n == 0) != promised || c.Lagging() == promised {
			t.Errorf("promised %v: %d tombstones, %+v", promised, n, c.Stats())
		}
	}
}

func TestPromiseIsRefused(t *testing.T) {
	const from, now = 2, time.Minute
	c := newCollector(t)
	good := frame{step: StepPrepare, horizon: hlc.VersionAt(c.state.Clock.Now() - 5000), participants: c.known}
	for _, bad := range []struct {
		name  string
		why   refusal
		frame func(f *frame)
		undo  func()
	}{
		{"other members", refuseMembers, func(f *frame) { f.participants++ }, nil},
		{"other horizon before", refuseBehind, func(f *frame) { f.base = 5 }, nil},
		{"a horizon in the future", refuseClock, func(f *frame) { f.horizon = hlc.VersionAt(c.state.Clock.Now() + 1) }, nil},
		{"a recent horizon, and old versions", refuseClock, func(f *frame) {
			c.KeepAge(now)
			f.horizon = hlc.VersionAt(c.state.Clock.Now() - 500)
		}, nil},
		{"one expelled is here", refuseAlive, func(f *frame) {
			f.expelled = []uint64{3}
			f.participants ^= wire.Mix(3, 1)
		}, nil},
		{"expels me", refuseAlive, func(f *frame) { f.expelled = []uint64{1} }, nil},
		{"newcomer", refuseUnsynced, func(*frame) { c.state.Synced = false }, func() { c.state.Synced = true }},
		{"promise to another", refuseBusy, func(*frame) { c.promise = &promise{coordinator: 3} }, func() { c.promise = nil }},
	} {
		f := good
		bad.frame(&f)
		if a := c.prepare(from, &f, now); a.step != StepRefuse || a.why != bad.why {
			t.Errorf("%s: step %d, %q", bad.name, a.step, a.why)
		}
		if bad.undo != nil {
			bad.undo()
		}
	}
	if a := c.prepare(from, &good, now); a.step != StepFixed {
		t.Errorf("a valid request was rejected: %q", a.why)
	}
	if !c.Bars(99) || c.Bars(from) || !c.Drops(99, wire.FrameUpdates) || c.Drops(99, wire.FrameWant) || c.Drops(from, wire.FrameUpdates) {
		t.Error("it accepts frames that it must drop, or the reverse")
	}
}

func TestAgreementIsAbortedWhenTheMembersChange(t *testing.T) {
	second, third, fourth := peers.Member{ID: 2, Alive: true}, peers.Member{ID: 3, Alive: true}, peers.Member{ID: 4, Alive: true}
	for name, members := range map[string][]peers.Member{
		"unchanged": {second, third},
		"failed":    {second, {ID: 3}},
		"left":      {second},
		"joined":    {second, third, fourth},
	} {
		c := newCollector(t)
		c.requested = true
		c.Tick(time.Minute)
		if !c.Bars(fourth.ID) {
			t.Fatalf("no agreement has begun: %+v", c.Stats())
		}
		c.peers.Set(members, nil)
		c.Tick(time.Minute + peers.DigestEvery)
		if lasts := c.Bars(fourth.ID); lasts != (name == "unchanged") {
			t.Errorf("%s: %+v", name, c.Stats())
		}
	}
}

func TestGCFrames(t *testing.T) {
	for _, f := range []frame{
		{step: StepRequest},
		{step: StepRequest, expelled: []uint64{1, 7}},
		{step: StepPrepare, horizon: 9, base: 4, participants: 77, expelled: []uint64{3}},
		{step: StepFixed, horizon: 9, seq: 300, unsure: true, floor: 2},
		{step: StepCover, horizon: 9, gather: true, seqs: []wire.Dependency{{Origin: 1, Seq: 5}, {Origin: 2, Seq: 1 << 40}}},
		{step: StepCovered, horizon: 9, rest: 8},
		{step: StepCommit, horizon: 9},
		{step: StepRefuse, horizon: 9, why: refuseClock},
		{step: StepAbort, horizon: 9},
		{step: StepWaive},
	} {
		b := f.append(nil)
		got, ok := parseFrame(b)
		if !ok || !reflect.DeepEqual(got, f) {
			t.Errorf("step %d: %+v, %v, want %+v", f.step, got, ok, f)
		}
		for i := range b {
			if _, ok := parseFrame(b[:i]); ok {
				t.Errorf("step %d: %d of %d bytes are taken for a frame", f.step, i, len(b))
			}
		}
		if _, ok := parseFrame(append(b, 0)); ok {
			t.Errorf("step %d: a byte too many is not noticed", f.step)
		}
	}
}

func FuzzGCFrame(f *testing.F) {
	f.Add((&frame{step: StepRequest, expelled: []uint64{1, 7}}).append(nil))
	f.Add((&frame{step: StepPrepare, horizon: 9, base: 4, participants: 77, expelled: []uint64{3}}).append(nil))
	f.Add((&frame{step: StepFixed, horizon: 9, seq: 300, unsure: true}).append(nil))
	f.Add((&frame{step: StepCover, horizon: 9, gather: true, seqs: []wire.Dependency{{Origin: 1, Seq: 5}}}).append(nil))
	f.Add((&frame{step: StepRefuse, horizon: 9, why: refuseClock}).append(nil))
	c := newCollector(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, ok := parseFrame(b); ok && !bytes.Equal(got.append(nil), b) {
			t.Errorf("%x is read as %+v, which is %x", b, got, got.append(nil))
		}
		c.Step(2, b) // with any content
	})
}

// addTombstones adds tombstones of the oldest version until there are total of them.
func addTombstones(c *Collector, total int64) {
	r := c.state.Replica
	for i := r.Index.Tombstones(); i < total; i++ {
		tombstone := attune.Change{Key: attune.Key{Hash: r.Hash(fmt.Append(nil, i))}, Item: attune.Item{Deleted: true}, Prior: attune.AnyVersion}
		tombstone.Stamp(1)
		c.state.Merge(&tombstone, 0)
	}
}

func TestATickOfAHugePassIsBounded(t *testing.T) {
	for _, urgent := range []bool{false, true} {
		p := pass{urgent: urgent, entries: 1 << 30}
		for !p.tickIsDone() {
			p.visited += sliceEntries
		}
		if p.visited > tickEntries {
			t.Errorf("urgent %v: a tick visits %d entries", urgent, p.visited)
		}
	}
}

// Under pressure a pass takes a few ticks. Otherwise it leaves the CPU to clients.
func TestPaceOfAPass(t *testing.T) {
	const tombstones = urgentTicks * urgentEntries
	for share, want := range map[int64]struct{ least, most int }{
		tombstones:     {urgentTicks - 1, urgentTicks},
		4 * tombstones: {tombstones / passDrops, passTicks},
	} {
		c := newCollector(t)
		c.Share = share
		addTombstones(c, tombstones)
		c.state.SetHorizon(2)
		ticks := 0
		for ; c.state.Replica.Index.Tombstones() > 0 && ticks <= want.most; ticks++ {
			c.Tick(time.Minute)
			for c.DropSlice(time.Minute) {
			}
		}
		if ticks < want.least || ticks > want.most {
			t.Errorf("with a share of %d, the pass took %d ticks, want %v", share, ticks, want)
		}
	}
}

// After a change of the members an agreement must gather their changes, unless all digests show the same items.
func TestEqualDigestsSpareTheGathering(t *testing.T) {
	c := newCollector(t)
	addTombstones(c, 1)
	for i, p := range c.peers.Near {
		if !c.unsure {
			t.Fatalf("sure after %d digests", i)
		}
		p.LastDigest, p.Vector = time.Minute, map[uint64]peers.Ack{}
		c.OnDigest(p, time.Minute)
		if !c.unsure {
			t.Fatal("sure after a digest with other items")
		}
		p.Cell = c.state.Cell()
		c.OnDigest(p, time.Minute)
	}
	if c.unsure {
		t.Error("unsure, although all digests are equal")
	}
}

func TestTombstonesBeyondTheirShareCountAgainstTheLimit(t *testing.T) {
	const limit, share = 1 << 20, 100
	c := newCollector(t)
	r := c.state.Replica
	r.Resize(limit, 0)
	for _, tombstones := range []int64{100, 1000, 20_000} {
		addTombstones(c, tombstones)
		r.Room.ChargeTombstones(math.MaxInt64)
		before := r.Room.Usage()
		c.Share = share
		c.Tick(time.Minute)
		excess := (tombstones - share) * room.TombstoneBytes
		if charged := r.Room.Usage() - before; charged != min(excess, limit/2) || c.tooMany() != (excess > limit/2) {
			t.Errorf("%d tombstones: %d bytes are charged; too many: %v", tombstones, charged, c.tooMany())
		}
	}
}

// longSync is a Syncer whose reconciliation never ends.
type longSync struct{ calls, progress uint64 }

func (s *longSync) Sync(*peers.Peer, func(error)) { s.calls++ }
func (s *longSync) Progress() uint64              { return s.progress }

func TestAgreementLastsWhileItsReconciliationAdvances(t *testing.T) {
	c, syncer, now := newCollector(t), new(longSync), time.Minute
	c.syncer, c.requested = syncer, true
	c.begin(now)
	for _, id := range []uint64{2, 3} {
		c.answered(id, &frame{step: StepFixed, horizon: c.Promised(), unsure: true, floor: 1}, now)
	}
	for ; now < 10*gatherTimeout; now += time.Second {
		syncer.progress++
		c.Tick(now)
	}
	if c.Stats().Aborted != 0 || syncer.calls != 1 {
		t.Fatalf("with progress: %+v", c.Stats())
	}
	for end := now + gatherTimeout; now <= end; now += time.Second {
		c.Tick(now)
	}
	if c.Stats().Aborted != 1 {
		t.Errorf("without progress: %+v", c.Stats())
	}
}

// This member has missed that a fourth has left, whose successor has not joined yet. The coordinator knows better.
func TestBrieflyUnlistedMemberIsNotReportedAsExpelled(t *testing.T) {
	for unlistedFor, want := range map[time.Duration]uint64{100 * time.Millisecond: 0, minAbsent: 1} {
		c := newCollector(t)
		c.Size, c.MaxAge = 4, time.Hour
		c.noteExpelled(&promise{}, time.Minute+unlistedFor)
		if got := c.Stats().Expulsions; got != want {
			t.Errorf("%d expulsions after %v, want %d", got, unlistedFor, want)
		}
	}
}
