package core_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/reconcile"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/consistency/gossip/spread"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/test/attunetest"
)

// arrives runs until nodes have version v of key, and returns how long that took.
func arrives(t *testing.T, s *sim.Net, key string, value []byte, from *sim.Node, to ...*sim.Node) time.Duration {
	t.Helper()
	began := s.Now
	v := from.Set(key, value)
	if !s.Until(30*time.Second, time.Millisecond, func() bool {
		return !slices.ContainsFunc(to, func(n *sim.Node) bool { _, has := n.Get(key); return has != v })
	}) {
		t.Fatalf("%s did not arrive", key)
	}
	return s.Now - began
}

// TestSimBehindTheRing: a member that lacks more than any ring holds reconciles.
func TestSimBehindTheRing(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		s := sim.New(sim.Config{Seed: 1, Size: 3, Causal: causal, Boot: ringsOf(4 << 10)})
		s.Run(time.Second)
		s.Partition(func(from, to int) bool { return from == 2 || to == 2 })
		for i := range 200 {
			s.Nodes[i%2].Set(fmt.Sprint("k", i), bytesOf(100))
			s.Run(time.Millisecond)
		}
		s.Partition(nil)
		healed := s.Now
		if !s.Until(15*time.Second, 50*time.Millisecond, s.Agreed) {
			t.Fatal("they do not agree")
		}
		if took := s.Now - healed; took > reconcile.LagFor/2 {
			t.Errorf("%v until they agree: updates that are in no ring should be detected at once", took)
		}
		if s.Nodes[2].Core.Status().Reconcile.Done == 0 {
			t.Error("nothing was reconciled: nothing is tested")
		}
		if d := arrives(t, s, "after", nil, s.Nodes[0], s.Nodes[1:]...); d > 20*time.Millisecond {
			t.Errorf("the next change took %v", d)
		}
	})
}

// TestSimRelayWhileTheDirectWayIsCut: within about a second of the partition a third member relays
// changes, at the usual speed, for as long as it lasts.
func TestSimRelayWhileTheDirectWayIsCut(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		for name, blocked := range map[string]func(from, to int) bool{
			"both ways": func(from, to int) bool { return from+to == 2 && from != to },
			"one way":   func(from, to int) bool { return from == 0 && to == 2 },
		} {
			t.Run(name, func(t *testing.T) {
				s := sim.New(sim.Config{Seed: 1, Size: 3, Causal: causal})
				s.Run(time.Second)
				s.Partition(blocked)
				a, b, c := s.Nodes[0], s.Nodes[1], s.Nodes[2]
				if d := arrives(t, s, "first", nil, a, c); d > 1300*time.Millisecond {
					t.Errorf("the first change took %v", d)
				}
				slow := 0
				for i := range 300 {
					if d := arrives(t, s, fmt.Sprint("k", i), nil, a, c); d > 30*time.Millisecond {
						slow++
						t.Logf("change %d took %v", i, d)
					}
					s.Run(100 * time.Millisecond)
				}
				if slow > 0 {
					t.Errorf("%d of 300 changes were slow", slow)
				}
				s.Partition(nil)
				s.Run(3*time.Second + spread.RelayFor + time.Second)
				sent := b.Core.Status().Spread.Sent
				for i := range 20 {
					arrives(t, s, fmt.Sprint("l", i), nil, a, c)
				}
				if b.Core.Status().Spread.Sent != sent {
					t.Error("relayed, though all is healed")
				}
			})
		}
	})
}

func TestSimHeldBackIsBounded(t *testing.T) {
	s := sim.New(sim.Config{Seed: 1, Size: 2, Causal: true})
	s.Run(time.Second)
	k, missing := s.Nodes[1].Core, true
	s.Intercept = func(n *sim.Node, _ uint64, kind byte, body []byte) bool {
		return n == s.Nodes[1] && kind == wire.FrameUpdates && missing && len(body) < 1000
	}
	s.Nodes[0].Set("first", nil) // is lost as long as missing
	s.Run(10 * time.Millisecond)
	for i := range 80 {
		s.Nodes[0].Set(fmt.Sprint("k", i), bytesOf(300<<10))
		s.Run(2 * time.Millisecond)
	}
	if st := k.Status().State; st.HeldBytes > state.HeldBytes || st.HeldBytes < state.HeldBytes/2 || st.Overflowed == 0 {
		t.Errorf("%d bytes held back, %d overflowed", st.HeldBytes, st.Overflowed)
	}
	missing = false
	if !s.Until(20*time.Second, 10*time.Millisecond, s.Agreed) {
		t.Fatal("they do not agree")
	}
	if st := k.Status().State; st.HeldBytes != 0 || st.Held != 0 {
		t.Errorf("%d bytes of %d changes are held back still", st.HeldBytes, st.Held)
	}
}

// TestSimDigestsAreLost: a peer that missed some asks for a full one.
func TestSimDigestsAreLost(t *testing.T) {
	s := sim.New(sim.Config{Seed: 1, Size: 2})
	s.Run(time.Second)
	a, b := s.Nodes[0], s.Nodes[1]
	lost, fulls := true, 0
	s.Intercept = func(n *sim.Node, _ uint64, kind byte, _ []byte) bool {
		if n == b && kind == wire.FrameFull {
			fulls++
		}
		return n == a && kind == wire.FrameDigest && lost
	}
	a.Set("k", nil)
	s.Run(200 * time.Millisecond) // b has sent one digest
	if a.Core.Status().Peers[0].Lag != 1 {
		t.Fatal("a digest came through")
	}
	lost = false
	s.Run(2 * peers.IdleEvery)
	if p := a.Core.Status().Peers[0]; p.Lag != 0 || p.Behind != 0 || !p.Equal || fulls != 1 {
		t.Errorf("%+v after %d questions", p, fulls)
	}
	// A corrupted copy of the peer's vector is repaired, too.
	wrong := wire.Digest{Flags: wire.DigestReady, Time: b.Clock.Now(), Hash: b.Core.Hash() ^ wire.Mix(99, 9), Entries: []wire.Dependency{{Origin: 99, Seq: 9}}}
	a.Core.Step(b.ID, wire.FrameDigest, wrong.Append(nil))
	if a.Core.Status().Peers[0].Behind != 9 {
		t.Fatal("it was not corrupted")
	}
	s.Run(2 * peers.IdleEvery)
	if p := a.Core.Status().Peers[0]; p.Lag != 0 || p.Behind != 0 || fulls != 2 {
		t.Errorf("%+v after %d questions", p, fulls)
	}
	before := s.Nodes[1].Sent.Bytes(wire.FrameDigest)
	s.Run(10 * time.Second)
	if n := s.Nodes[1].Sent.Frames(wire.FrameDigest); n > 40 {
		t.Errorf("%d digests, of them %d bytes at rest", n, s.Nodes[1].Sent.Bytes(wire.FrameDigest)-before)
	}
}

// TestSimResendingIsCautious: a peer that acknowledges nothing is sent all updates again once, and
// then only the first frame; when it acknowledges that, the rest follows at once.
func TestSimResendingIsCautious(t *testing.T) {
	s := sim.New(sim.Config{Seed: 1, Size: 2})
	s.Run(time.Second)
	deaf := true
	s.Intercept = func(n *sim.Node, _ uint64, kind byte, _ []byte) bool {
		return deaf && n == s.Nodes[1] && (kind == wire.FrameUpdates || kind == wire.FrameCellsOf)
	}
	const many, size = 40, 30_000
	for i := range many {
		s.Nodes[0].Set(fmt.Sprint("k", i), bytesOf(size))
		s.Run(time.Millisecond)
	}
	s.Run(2 * time.Second)
	k := s.Nodes[0].Core
	if k.Status().Spread.Resent != 1 {
		t.Errorf("all of it was sent again %d times", k.Status().Spread.Resent)
	}
	sent := k.Status().Spread.Sent
	s.Run(20 * time.Second)
	if again := k.Status().Spread.Sent - sent; again < 20*wire.MaxBorrowed || again > 50*(wire.MaxBorrowed+size) || k.Status().Spread.Resent != 1 {
		t.Errorf("%d bytes in 20 s, and all of it %d times", again, k.Status().Spread.Resent)
	}
	deaf = false
	began := s.Now
	if !s.Until(2*time.Second, time.Millisecond, s.Agreed) {
		t.Fatal("they do not agree")
	}
	if took := s.Now - began; took > spread.StuckAfter+3*peers.DigestEvery {
		t.Errorf("it had all of it after %v", took)
	}
}

// TestSimResendingWhereMostIsLost: the time to recover does not depend on how long the loss lasted,
// although continuous writes prevent reconciliation.
func TestSimResendingWhereMostIsLost(t *testing.T) {
	attunetest.Slow(t)
	levels(t, func(t *testing.T, causal bool) {
		var worst time.Duration
		for seed := range uint64(20) {
			s := sim.New(sim.Config{Seed: seed, Size: 3, Causal: causal})
			s.Run(time.Second)
			lossy, dice := true, rand.New(rand.NewPCG(seed, 1))
			s.Intercept = func(*sim.Node, uint64, byte, []byte) bool { return lossy && dice.IntN(100) < 60 }
			write := func(during time.Duration) {
				for end := s.Now + during; s.Now < end; s.Run(5 * time.Millisecond) {
					s.Nodes[int(s.Now/(5*time.Millisecond))%3].Set(fmt.Sprint("k", s.Now), bytesOf(500))
				}
			}
			write(4 * time.Second)
			lossy = false
			began := s.Now
			for _, from := range s.Nodes {
				made := from.Core.Written()
				for _, to := range s.Nodes {
					for seqOf(to.Core, from.ID) < made {
						write(10 * time.Millisecond)
						if s.Now-began > 20*time.Second {
							t.Fatalf("seed %d: it does not come", seed)
						}
					}
				}
			}
			worst = max(worst, s.Now-began)
		}
		t.Log("at most", worst)
		if worst > 2*spread.StuckAfter {
			t.Errorf("writes made during the loss arrived up to %v after it", worst)
		}
	})
}

// fullQueues is a network whose queues are full.
type fullQueues struct {
	*sim.Node
	full bool
}

func (w *fullQueues) Send(to uint64, class cluster.Class, kind byte, body []byte) bool {
	return !w.full && w.Node.Send(to, class, kind, body)
}

func (w *fullQueues) SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool {
	return w.Send(to, class, kind, slices.Concat(first, second))
}

// TestSimQueuesAreFull: updates that could not be sent are sent later, even without further writes.
func TestSimQueuesAreFull(t *testing.T) {
	w := new(fullQueues)
	s := sim.New(sim.Config{Seed: 1, Size: 3, Boot: func(n *sim.Node, o *core.Options) {
		if n.Slot == 0 {
			w.Node, o.Network = n, w
		}
	}})
	s.Run(time.Second)
	w.full = true
	for i := range 10 {
		w.Set(fmt.Sprint("k", i), nil)
		s.Run(time.Millisecond)
	}
	w.full = false
	if !s.Until(2*time.Second, 10*time.Millisecond, s.Agreed) {
		t.Error("they do not agree")
	}
}

// TestSimAcknowledgedByAllOfMany: also by those that are no neighbours, which normally send this
// member no digests.
func TestSimAcknowledgedByAllOfMany(t *testing.T) {
	s := sim.New(sim.Config{Seed: 1, Size: peers.FullMesh + 8})
	a := s.Nodes[0]
	a.Core.Tune(core.Tuning{WriteAcks: core.All, MaxSkew: s.MaxSkew, TombstoneMaxAge: time.Hour})
	s.Run(time.Second)
	for i := range 3 {
		v := a.Set("k", bytesOf(i+1))
		acked := false
		if !a.Core.AwaitAcks(&attune.Call{Done: func() { acked = true }}) {
			t.Fatal("the write does not wait for acknowledgements")
		}
		if !s.Until(time.Second, time.Millisecond, func() bool { return acked }) {
			t.Fatalf("change %d is not acknowledged: %+v", i, a.Core.Status().Peers)
		}
		for _, n := range s.Nodes {
			if _, has := n.Get("k"); has != v {
				t.Errorf("%s does not have change %d, which was acknowledged by all", n.Name, i)
			}
		}
	}
}

// first drops the first frame of updates from a to the nodes of slots.
func first(s *sim.Net, a *sim.Node, slots ...int) {
	lost := make(map[int]bool)
	s.Intercept = func(n *sim.Node, from uint64, kind byte, _ []byte) bool {
		if from != a.ID || kind != wire.FrameUpdates || !slices.Contains(slots, n.Slot) || lost[n.Slot] {
			return false
		}
		lost[n.Slot] = true
		return true
	}
}

// Lost updates, and only these, are sent again as soon as later ones reveal the gap.
func TestSimMissingIsAskedFor(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		s := sim.New(sim.Config{Seed: 1, Size: 3, Causal: causal})
		s.Run(time.Second)
		a, b := s.Nodes[0], s.Nodes[1]
		first(s, a, b.Slot)
		a.Set("lost", bytesOf(1000))
		s.Run(5 * time.Millisecond)
		for i := range 50 {
			a.Set(fmt.Sprint("k", i), bytesOf(1000))
			s.Run(time.Millisecond)
		}
		if n := b.Core.Status().State.Held; n < 40 {
			t.Fatalf("%d updates wait", n)
		}
		began := s.Now
		if !s.Until(time.Second, time.Millisecond, func() bool { return seqOf(b.Core, a.ID) == a.Core.Written() }) {
			t.Fatal("it does not come")
		}
		if took := s.Now - began; took > spread.MissingAfter+2*peers.DigestEvery {
			t.Errorf("it took %v", took)
		}
		if b.Core.Status().State.Held != 0 || b.Core.Status().State.HeldBytes != 0 {
			t.Errorf("%d updates wait still", b.Core.Status().State.Held)
		}
		s.Run(2 * time.Second)
		if a.Core.Status().Spread.Resent != 0 || b.Core.Status().State.Received > 52 {
			t.Errorf("all was sent again %d times, and %d updates arrived", a.Core.Status().Spread.Resent, b.Core.Status().State.Received)
		}
	})
}

// The updates of an origin that is down are requested from another member.
func TestSimMissingOfTheDead(t *testing.T) {
	s := sim.New(sim.Config{Seed: 1, Size: 3, Causal: true})
	s.Run(time.Second)
	a, b, c := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	first(s, a, c.Slot)
	a.Set("lost", nil)
	s.Run(5 * time.Millisecond)
	a.Set("k", nil)
	s.Run(5 * time.Millisecond)
	if seqOf(b.Core, a.ID) != 2 || seqOf(c.Core, a.ID) != 0 || c.Core.Status().State.Held != 1 {
		t.Fatal("nothing was lost")
	}
	id := a.ID
	s.Leave(a.Slot)
	if !s.Until(time.Second, time.Millisecond, func() bool { return seqOf(c.Core, id) == 2 }) {
		t.Error("it does not come")
	}
}

// Updates whose predecessors no member has any more are dropped, and do not delay those of other
// origins.
func TestSimMissingForGood(t *testing.T) {
	s := sim.New(sim.Config{Seed: 1, Size: 3, Causal: true})
	s.Run(time.Second)
	a, b, c := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	first(s, a, b.Slot, c.Slot)
	a.Set("lost", nil)
	s.Run(5 * time.Millisecond)
	a.Set("k", nil)
	s.Run(5 * time.Millisecond)
	s.Leave(a.Slot)
	if b.Core.Status().State.Held != 1 || c.Core.Status().State.Held != 1 {
		t.Fatal("nothing waits")
	}
	s.Run(spread.LostAfter / 2)
	if b.Core.Status().State.Held != 1 {
		t.Error("given up too early")
	}
	b.Set("other", nil)
	s.Run(spread.LostAfter)
	for _, n := range []*sim.Node{b, c} {
		if n.Core.Status().State.Held != 0 || n.Core.Status().State.HeldBytes != 0 {
			t.Errorf("%d updates, of %d bytes, wait still", n.Core.Status().State.Held, n.Core.Status().State.HeldBytes)
		}
	}
	if !s.Agreed() || seqOf(c.Core, b.ID) != 1 {
		t.Error("they do not agree")
	}
}

// slowLink is a network whose connections carry 1 MB of updates a second. It reports a backlog above
// hidden bytes as congestion.
type slowLink struct {
	*sim.Node
	net    *sim.Net
	hidden int
	busy   map[uint64]time.Duration // until when
}

func (l *slowLink) backlog(to uint64) int { return int((l.busy[to] - l.net.Now).Microseconds()) }

func (l *slowLink) Congested(to uint64) bool { return l.backlog(to) > l.hidden }

func (l *slowLink) Send(to uint64, class cluster.Class, kind byte, body []byte) bool {
	if class != cluster.Log {
		return l.Node.Send(to, class, kind, body)
	}
	l.busy[to] = max(l.busy[to], l.net.Now) + time.Duration(len(body))*time.Microsecond
	l.Later(l.busy[to]-l.net.Now, func() { l.Node.Send(to, class, kind, body) })
	return true
}

func (l *slowLink) SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool {
	return l.Send(to, class, kind, slices.Concat(first, second))
}

// After a stall, a connection with twice the necessary bandwidth catches up, although commands keep
// asking for the late updates. A short backlog may be in buffers that the sender does not see.
func TestSimCongestionEnds(t *testing.T) {
	for stall, hidden := range map[time.Duration]int{300 * time.Millisecond: 4 << 20, 3 * time.Second: 256 << 10} {
		link := &slowLink{hidden: hidden}
		s := sim.New(sim.Config{Seed: 1, Size: 2, Causal: true, Boot: func(n *sim.Node, o *core.Options) {
			if n.Slot == 0 {
				link.Node, o.Network = n, link
			}
		}})
		link.net = s
		s.Run(time.Second)
		a, b := s.Nodes[0], s.Nodes[1]
		link.busy = map[uint64]time.Duration{b.ID: s.Now + stall}
		for end := s.Now + 3*stall; s.Now < end; s.Run(2 * time.Millisecond) {
			a.Set("k", bytesOf(1000))
			b.Core.RequestUpdates(a.ID, []wire.Dependency{{Origin: a.ID, Seq: a.Core.Written()}})
		}
		if behind := a.Core.Written() - seqOf(b.Core, a.ID); behind > 20 {
			t.Errorf("after a stall of %v: %d updates behind, with a backlog of %d bytes", stall, behind, link.backlog(b.ID))
		}
	}
}
