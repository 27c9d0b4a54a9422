package core_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/gossip/collect"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// levels runs a test at both levels.
func levels(t *testing.T, run func(t *testing.T, causal bool)) {
	for _, causal := range []bool{false, true} {
		t.Run(map[bool]string{false: "eventual", true: "causal"}[causal], func(t *testing.T) { run(t, causal) })
	}
}

// bytesOf has a value of so many.
func bytesOf(n int) []byte { return []byte(strings.Repeat("v", n)) }

// madeBy is a change of an origin that is no member, encoded.
func madeBy(origin, seq uint64, key, value string, deps ...wire.Dependency) wire.Update {
	c := attune.Change{Key: attune.Key{Text: []byte(key)}, Item: attune.Item{Value: []byte(value), Size: len(value)}, Prior: attune.AnyVersion}
	c.Stamp(hlc.VersionAt(sim.Epoch) + attune.Version(seq))
	var b codec.Builder
	b.BeginBare()
	b.Change(&c)
	return wire.Update{Origin: origin, Seq: seq, Data: wire.AppendData(nil, deps, b.Raw(), 0)}
}

// frameOf is an UPDATES frame.
func frameOf(us ...wire.Update) []byte {
	b := []byte{0}
	for i := range us {
		b = wire.AppendUpdate(b, wire.Update{}, us[i])
	}
	return b
}

func newReplica(t testing.TB) *replica.Replica {
	b, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return replica.Open(replica.Options{Backend: b, Seed: 1, Gen: 1, Tombstones: true})
}

// seqOf is how many updates of an origin have taken effect at k.
func seqOf(k *core.Core, origin uint64) uint64 {
	for _, d := range k.Vector() {
		if d.Origin == origin {
			return d.Seq
		}
	}
	return 0
}

// ringsOf is a sim.Config.Boot that bounds the rings.
func ringsOf(bytes int) func(*sim.Node, *core.Options) {
	return func(_ *sim.Node, o *core.Options) { o.RingBytes = bytes }
}

// sketchIsRight reports whether the sketch of k is that of its index.
func sketchIsRight(k *core.Core) bool {
	cells := slices.Clone(k.State().Cells())
	k.State().Rescan()
	return slices.Equal(cells, k.State().Cells())
}

// lone is member 1, whose frames are kept for the test. It knows of another member, 2.
type lone struct {
	*core.Core
	t       testing.TB
	replica *replica.Replica
	clock   *hlc.Clock
	sent    map[byte][][]byte // by kind
}

// newLone makes one whose clock shows wall at first.
func newLone(t testing.TB, o state.Options, wall int64) *lone {
	start := time.Now()
	o.ID, o.Log, o.Clock = 1, zap.NewNop(), hlc.New(1, wall, func() time.Duration { return time.Since(start) })
	l := &lone{t: t, replica: o.Replica, clock: o.Clock, sent: make(map[byte][][]byte)}
	l.Core = core.New(core.Options{Options: o, MaxSkew: 5 * time.Second, Network: l, Synced: true})
	l.SetMembers([]peers.Member{{ID: 2, Name: "two", Alive: true}}, nil)
	return l
}

func (l *lone) Send(_ uint64, _ cluster.Class, kind byte, body []byte) bool {
	l.sent[kind] = append(l.sent[kind], body)
	return true
}

func (l *lone) SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool {
	return l.Send(to, class, kind, slices.Concat(first, second))
}

func (l *lone) Congested(uint64) bool { return false }

// digest asks for a full digest, as the peer.
func (l *lone) digest() wire.Digest {
	l.Step(2, wire.FrameFull, nil)
	all := l.sent[wire.FrameDigest]
	d, _ := wire.ParseDigest(all[len(all)-1])
	return d
}

// Ready signals a local change once, and Flush sends it to a peer that has sent a digest.
func TestReadyAndFlush(t *testing.T) {
	l := newLone(t, state.Options{Replica: newReplica(t)}, sim.Epoch)
	l.set("k", "v")
	l.set("l", "w")
	if len(l.Ready()) != 1 {
		t.Fatal("not ready after a commit")
	}
	<-l.Ready()
	if n := l.Flush(); n != 2 || len(l.sent[wire.FrameUpdates]) != 0 {
		t.Errorf("%d updates, %d frames to a peer that has sent no digest", n, len(l.sent[wire.FrameUpdates]))
	}
	l.acknowledge(0)
	if len(l.Ready()) != 1 {
		t.Fatal("not ready after the first digest")
	}
	l.Flush()
	if len(l.sent[wire.FrameUpdates]) != 1 {
		t.Errorf("%d frames", len(l.sent[wire.FrameUpdates]))
	}
}

// fuzzed gives a new core an input, and checks the invariants that hold after any.
func fuzzed(t *testing.T, causal bool, input func(k *core.Core)) {
	t.Helper()
	l := newLone(t, state.Options{Causal: causal, Replica: newReplica(t)}, sim.Epoch)
	input(l.Core)
	l.Tick()
	l.Flush()
	st := l.Status()
	if st.State.HeldBytes > state.HeldBytes || (st.State.Held == 0 && st.State.HeldBytes != 0) {
		t.Errorf("%d bytes of %d changes are held back", st.State.HeldBytes, st.State.Held)
	}
	if st.Written != 0 || st.State.RingBytes > state.RingBytes+cluster.MaxFrame {
		t.Errorf("own seq %d, ring of %d bytes", st.Written, st.State.RingBytes)
	}
	hash := uint64(0)
	for _, d := range l.Vector() {
		hash ^= wire.Mix(d.Origin, d.Seq)
	}
	if hash != l.Hash() {
		t.Error("the hash is not that of the vector")
	}
	if !sketchIsRight(l.Core) {
		t.Error("the sketch is not that of the index")
	}
}

func FuzzUpdates(f *testing.F) {
	f.Add(frameOf(madeBy(77, 1, "k", "v"), madeBy(77, 2, "k", "w")))
	f.Add(frameOf(madeBy(77, 3, "k", "x", wire.Dependency{Origin: 78, Seq: 1}), madeBy(78, 1, "l", ""), madeBy(1, 9, "m", "")))
	f.Add([]byte{wire.WantDigest})
	f.Fuzz(func(t *testing.T, body []byte) {
		for _, causal := range []bool{false, true} {
			fuzzed(t, causal, func(k *core.Core) {
				k.Step(2, wire.FrameUpdates, slices.Clone(body))
				k.Step(2, wire.FrameUpdates, slices.Clone(body))
			})
		}
	})
}

// FuzzFrames gives a core that has a gap in its updates any frame.
func FuzzFrames(f *testing.F) {
	d := wire.Digest{Flags: wire.DigestFull | wire.DigestReady, Time: sim.Epoch, Node: 1, Hash: 5, Floor: 1, Entries: []wire.Dependency{{Origin: 1, Seq: 1}, {Origin: 77, Seq: 5}}}
	f.Add(wire.FrameDigest, d.Append(nil))
	d = wire.Digest{Flags: wire.DigestMissesPeer, Node: 0xffff, Time: -1, Horizon: 1 << 60, Entries: []wire.Dependency{{}, {Origin: 1, Seq: 1 << 63}}}
	f.Add(wire.FrameDigest, d.Append(nil))
	f.Add(wire.FrameMissing, []byte{1, 77, 0, 0, 0, 0, 0, 0, 0, 2, 7})
	f.Add(wire.FrameGC, []byte{collect.StepCommit, 9, 0, 0, 0, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, kind byte, body []byte) {
		fuzzed(t, true, func(k *core.Core) {
			k.Step(2, wire.FrameUpdates, frameOf(madeBy(77, 1, "k", "v"), madeBy(77, 2, "k", "w"), madeBy(77, 4, "k", "x")))
			k.Step(2, kind, slices.Clone(body))
		})
	})
}
