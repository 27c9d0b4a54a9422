package owner

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestOwnersAreSpread(t *testing.T) {
	var live []uint64
	for i := range 5 {
		live = append(live, wire.Mix(uint64(i), 99))
	}
	rng := rand.New(rand.NewPCG(1, 2))
	count := map[uint64]int{}
	for range 10000 {
		key := attune.KeyHash{rng.Uint64(), rng.Uint64()}
		owner := Of(live, 1, key, nil)
		count[owner]++
		turned := slices.Clone(live)
		slices.Reverse(turned)
		if other := Of(turned, 2, key, nil); other != owner {
			t.Fatal("members that list the same in another order disagree")
		}
		gone := rng.IntN(5)
		rest := slices.Delete(slices.Clone(live), gone, gone+1)
		next := Of(rest, 1, key, nil)
		if owner != live[gone] && next != owner {
			t.Fatal("a key lost its owner because another member went")
		}
		if refused := Of(live, 1, key, []uint64{live[gone]}); refused != next {
			t.Fatal("after a rejection the op has another owner than for a member that knows of the owner's absence")
		}
	}
	for id, n := range count {
		if n < 1800 || n > 2200 {
			t.Errorf("%x is owner of %d in 10000", id, n)
		}
	}
	if Of(nil, 7, attune.KeyHash{1, 2}, nil) != 7 || Of(live[:1], 7, attune.KeyHash{1, 2}, live) != 7 {
		t.Error("without other members, the owner is another one")
	}
}

func TestWhatNeedsItsOwner(t *testing.T) {
	for _, c := range []struct {
		verb attune.Verb
		mode attune.Mode
		want bool
	}{
		{attune.Get, attune.WantValue, false},
		{attune.Get, attune.WantValue | attune.Retime, true},
		{attune.Get, attune.Lease, true},
		{attune.Get, attune.Vivify, true},
		{attune.Set, 0, false},
		{attune.Set, attune.ChooseCAS, false},
		{attune.Set, attune.IfCAS, true},
		{attune.Add, 0, true},
		{attune.Replace, 0, true},
		{attune.Append, attune.Vivify, true},
		{attune.Prepend, 0, true},
		{attune.Delete, 0, false},
		{attune.Delete, attune.IfCAS, true},
		{attune.Delete, attune.Invalidate, true},
		{attune.Delete, attune.Clear, true},
		{attune.Incr, 0, true},
		{attune.Decr, 0, true},
		{attune.Touch, 0, true},
		{attune.Flush, 0, false},
	} {
		if got := needsOwner(&attune.Op{Verb: c.verb, Mode: c.mode}); got != c.want {
			t.Errorf("verb %d, mode %b: %v", c.verb, c.mode, got)
		}
	}
}

const peerID = 2

// member is the Router of member 1, and its network. The test is its only peer.
type member struct {
	*Router
	executed atomic.Int32 // ops
	answers  atomic.Int32
}

func (m *member) Congested(uint64) bool { return false }

func (m *member) SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool {
	return m.Send(to, class, kind, slices.Concat(first, second))
}

func (m *member) Send(_ uint64, _ cluster.Class, kind byte, _ []byte) bool {
	if kind == wire.FrameAnswer {
		m.answers.Add(1)
	}
	return true
}

func newMember(t testing.TB) *member {
	b, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	start, m := time.Now(), new(member)
	self := state.Options{
		ID: 1, Replica: replica.Open(replica.Options{Backend: b, Gen: 1, Seed: 1, Tombstones: true}), Log: zap.NewNop(),
		Clock: hlc.New(1, 1_800_000_000_000, func() time.Duration { return time.Since(start) }),
	}
	k := core.New(core.Options{Options: self, Network: m, Synced: true, MaxSkew: time.Second})
	k.SetMembers([]peers.Member{{ID: peerID, Alive: true}}, nil)
	m.Router = New(Options{
		Options: self, Core: k, Network: m, Nonce: 1,
		Execute: func(_ *attune.Call, from, to int) { m.executed.Add(int32(to - from)) },
		Silence: func(uint64) time.Duration { return 0 },
	})
	t.Cleanup(func() {
		m.Close()
		b.Close()
	})
	return m
}

// digest delivers one of the peer, which serves.
func (m *member) digest() {
	d := wire.Digest{Flags: wire.DigestFull | wire.DigestReady, Time: m.Clock.Now(), Node: peerID}
	m.Step(peerID, wire.FrameDigest, d.Append(nil))
	m.Tick()
}

// run lets time pass.
func (m *member) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(peers.DigestEvery) {
		m.Core.Tick()
		m.Tick()
	}
}

// incr is an op on a key that the peer owns.
func (m *member) incr() attune.Op {
	for i := 0; ; i++ {
		key := fmt.Append(nil, "k", i)
		if h := m.Replica.Hash(key); Of([]uint64{1, peerID}, 1, h, nil) == peerID {
			return attune.Op{Verb: attune.Incr, Key: attune.Key{Text: key, Hash: h}, Delta: 1}
		}
	}
}

// forwardFrame is a FORWARD frame with a timeout of a second, and no deadline.
func forwardFrame(number uint64, ops ...attune.Op) []byte {
	b := binary.AppendUvarint(binary.LittleEndian.AppendUint64(nil, number), 1000)
	return codec.AppendOps(append(new(wire.Needs).Append(b), 1, byte(len(ops))), ops)
}

// A duplicated frame is executed once; an overtaken or a truncated one never.
func TestAFrameIsExecutedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMember(t)
		for _, number := range []uint64{2, 1, 2, 2, 1} {
			m.Step(peerID, wire.FrameForward, forwardFrame(number, m.incr()))
			synctest.Wait()
		}
		next := forwardFrame(3, m.incr())
		for n := range next {
			m.Step(peerID, wire.FrameForward, next[:n])
		}
		synctest.Wait()
		if m.executed.Load() != 1 || m.answers.Load() != 1 {
			t.Errorf("executed %d times, answered %d times", m.executed.Load(), m.answers.Load())
		}
	})
}

// Calls that time out leave nothing behind but the doubt about their key, until the owner's digests
// show that all its changes are here.
func TestTimedOutCallsLeaveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMember(t)
		m.digest()
		op := m.incr()
		var unknown, notDone atomic.Int32
		for range 10 {
			c := &attune.Call{Ops: []attune.Op{op}, Res: make([]attune.Result, 1), Deadline: time.Now().Add(300 * time.Millisecond)}
			c.Done = func() { map[error]*atomic.Int32{ErrUnknown: &unknown, ErrNotDone: &notDone}[c.Res[0].Err].Add(1) }
			m.Write(c)
		}
		m.run(500 * time.Millisecond)
		if unknown.Load() != maxFlights || notDone.Load() != 10-maxFlights {
			t.Errorf("%d outcomes are unknown, %d ops were not executed", unknown.Load(), notDone.Load())
		}
		if n := m.sender.Len(peerID); n != 0 || len(m.queues[peerID]) != 0 {
			t.Errorf("%d frames in flight without a waiter, %d calls", n, len(m.queues[peerID]))
		}
		m.run(2 * doubtMargin)
		if m.After(op.Key.Hash) == 0 {
			t.Error("no doubt, although the owner is silent")
		}
		m.digest()
		m.run(2 * resolveEvery)
		if m.After(op.Key.Hash) != 0 || len(m.doubts.keys) != 0 {
			t.Error("in doubt, although all is here")
		}
	})
}

func FuzzForward(f *testing.F) {
	m := newMember(f)
	m.cancel(core.ErrClosed) // so that nothing blocks
	op := attune.Op{Verb: attune.Incr, Key: attune.Key{Text: []byte("k")}, Delta: 1}
	good := m.encode(5, []*hop{{routed: &routedCall{call: &attune.Call{Ops: []attune.Op{op, op}}}, ops: []int{0, 1}}}, 2, 100)
	f.Add(good)
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, body []byte) {
		if in, ok := parseForward(body); ok {
			n := 0
			for _, hop := range in.hops {
				n += hop
			}
			if n != len(in.ops) || (len(in.needs.Marks) != 0 && len(in.needs.Marks) != n) {
				t.Errorf("%+v", in)
			}
		}
		c := &attune.Call{Ops: []attune.Op{op, op}, Res: make([]attune.Result, 2), Done: func() {}}
		tr := &routedCall{call: c, next: 2, open: 1}
		m.mu.Lock()
		m.sender.Sent(2, 5, 0, []*hop{{routed: tr, ops: []int{0, 1}}}, 0)
		m.mu.Unlock()
		m.onAnswer(2, body)
		m.running.Wait()
	})
}

// The backend and the ring keep a large value, and with it the frame that it is in.
func TestLargeValueIsCopiedOutOfALargerFrame(t *testing.T) {
	m := newMember(t)
	value := bytes.Repeat([]byte("v"), kvadapter.Large)
	for others, wantCopy := range map[int]bool{1: false, kvadapter.Large / 16: true} {
		key := attune.Key{Text: []byte("k")}
		ops := []attune.Op{{Verb: attune.Add, Key: key, Value: value}, {Verb: attune.Add, Key: key, Value: value[:others]}}
		frame := m.encode(5, []*hop{{routed: &routedCall{call: &attune.Call{Ops: ops}}, ops: []int{0, 1}}}, 2, 100)
		f, ok := parseForward(frame)
		if !ok {
			t.Fatal("the frame cannot be decoded")
		}
		clear(frame)
		if copied := bytes.Equal(f.ops[0].Value, value); copied != wantCopy {
			t.Errorf("beside %d other bytes: copied is %t, want %t", others, copied, wantCopy)
		}
	}
}
