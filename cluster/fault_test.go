package cluster

import (
	"context"
	"errors"
	"io"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap/zapcore"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// inject injects a fault, which outlasts the test unless lasts is set.
func inject(t *testing.T, c *Cluster, f Fault, lasts time.Duration) Fault {
	t.Helper()
	f, err := c.Inject(f, lasts)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestInvalidFaults(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, _ := pair(t)
		for _, f := range []Fault{
			{Kind: "burn", Peers: []string{"b"}}, {Kind: FaultPartition}, {Kind: FaultPartition, Peers: []string{"a"}},
			{Kind: FaultPartition, Peers: []string{"c"}}, {Kind: FaultPartition, Peers: []string{"b"}, Percent: 3},
			{Kind: FaultDrop, Peers: []string{"b"}}, {Kind: FaultDrop, Peers: []string{"b"}, Percent: 101}, {Kind: FaultDrop, Peers: []string{"b"}, Percent: -1},
			{Kind: FaultDelay, Peers: []string{"b"}}, {Kind: FaultDelay, Peers: []string{"b"}, Delay: time.Minute},
			{Kind: FaultPause, Peers: []string{"b"}},
			{Kind: FaultClock}, {Kind: FaultClock, Peers: []string{"b"}, Offset: time.Hour}, {Kind: FaultClock, Offset: 25 * time.Hour},
			{Kind: FaultClock, Offset: -25 * time.Hour}, {Kind: FaultPause, Offset: time.Hour},
		} {
			if _, err := a.Inject(f, time.Minute); err == nil {
				t.Errorf("%v was injected", f)
			}
		}
		for _, lasts := range []time.Duration{0, -1, MaxFault + 1} {
			if _, err := a.Inject(Fault{Kind: FaultPause}, lasts); err == nil {
				t.Errorf("a fault of %v was injected", lasts)
			}
		}
		if a.faults.active.Load() != nil {
			t.Errorf("%v", a.Faults())
		}
	})
}

// A partition injected on one side affects frames, calls and streams in both directions, both
// sides detect the other as dead, and it ends by itself.
func TestFaultPartition(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		o, logs := logged(options("a"), zapcore.WarnLevel)
		a := start(t, o)
		b := start(t, options("b", a.GossipAddr()))
		got := make(chan string, 100)
		for _, c := range []*Cluster{a, b} {
			c.SetCluster(testCluster)
			c.Handle(testKind, func(_ uint64, body []byte) { got <- c.o.Name + string(body) })
			c.HandleCall(testKind, func(_ context.Context, _ uint64, body []byte) ([]byte, error) { return body, nil })
			c.HandleStream(testKind, func(_ context.Context, _ uint64, _ []byte, w io.Writer) error {
				_, err := w.Write([]byte("stream"))
				return err
			})
		}
		meet(t, a, b)
		talks := func(from, to *Cluster) bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := from.Call(ctx, to.o.ID, testKind, []byte("x")); err != nil {
				return false
			}
			s, err := from.Stream(ctx, to.o.ID, testKind, nil)
			if err != nil {
				return false
			}
			defer s.Close()
			_, err = io.ReadAll(s)
			return err == nil
		}
		frame := func(from, to *Cluster, text string) {
			t.Helper()
			attunetest.Eventually(t, text, func() bool { return from.Send(to.o.ID, Log, testKind, []byte(text)) })
		}
		all := func() bool { return talks(a, b) && talks(b, a) }
		attunetest.Eventually(t, "both communicate", all)
		frame(a, b, "1")
		frame(b, a, "1")
		receive(t, "a frame", got)
		receive(t, "a frame", got)

		f := inject(t, a, Fault{Kind: FaultPartition, Peers: []string{"b"}}, time.Hour)
		if f.String() != "partition b" || time.Until(f.Until) < time.Minute {
			t.Errorf("%v until %v", f, f.Until)
		}
		a.Send(b.o.ID, Log, testKind, []byte("lost"))
		b.Send(a.o.ID, Log, testKind, []byte("lost"))
		if talks(a, b) || talks(b, a) {
			t.Error("a message passed a partition")
		}
		for _, c := range []*Cluster{a, b} {
			other := map[*Cluster]*Cluster{a: b, b: a}[c]
			attunetest.Eventually(t, c.o.Name+" detects the other as dead", func() bool { m, _ := c.Member(other.o.ID); return !m.Alive })
		}
		inject(t, a, Fault{Kind: FaultPartition, Peers: []string{"b"}}, 10*time.Millisecond)
		attunetest.Eventually(t, "the end of the second", func() bool { return len(a.Faults()) == 1 })
		attunetest.Eventually(t, "start and end are logged", func() bool {
			return said(logs, "fault injected") && said(logs, "injected fault ended")
		})
		a.ClearFaults()
		if a.faults.active.Load() != nil {
			t.Error("not cleared")
		}
		meet(t, a, b)
		attunetest.Eventually(t, "both communicate again", all)
		frame(a, b, "2")
		frame(b, a, "2")
		for range 2 {
			if text := receive(t, "a frame", got); strings.Contains(text, "lost") {
				t.Errorf("received %s", text)
			}
		}
	})
}

// Some frames are dropped, in both directions; the others arrive in order. A dropped call
// fails.
func TestFaultDrop(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := pair(t)
		const frames = 400
		for _, side := range []struct{ from, to *Cluster }{{a, b}, {b, a}} {
			got := make(chan int, frames+1)
			side.to.Handle(testKind, func(_ uint64, body []byte) { got <- len(body) })
			inject(t, a, Fault{Kind: FaultDrop, Peers: []string{"b"}, Percent: 50}, time.Hour)
			for i := range frames {
				attunetest.Eventually(t, "send", func() bool { return side.from.Send(side.to.o.ID, Log, testKind, make([]byte, i)) })
			}
			// Frames dropped on the way out are counted by their sender, those dropped on the way
			// in are only read.
			attunetest.Eventually(t, "all is written", func() bool { return side.from.Stats().Class[Log].Queued == 0 })
			if side.from == b {
				attunetest.Eventually(t, "some frames arrive", func() bool { return len(got) > frames/10 })
			}
			a.ClearFaults()
			attunetest.Eventually(t, "the last", func() bool { return side.from.Send(side.to.o.ID, Log, testKind, make([]byte, frames)) })
			last, n := -1, 0
			for last < frames {
				i := receive(t, "a frame", got)
				if i <= last {
					t.Errorf("received %d after %d", i, last)
				}
				last, n = i, n+1
			}
			if n < frames/10 || n > frames*9/10 {
				t.Errorf("%d of %d frames arrived", n, frames)
			}
		}
		b.HandleCall(testKind, func(context.Context, uint64, []byte) ([]byte, error) { return nil, nil })
		inject(t, a, Fault{Kind: FaultDrop, Peers: []string{"b"}, Percent: 100}, time.Hour)
		if _, err := a.Call(within(t), b.o.ID, testKind, nil); !errors.Is(err, ErrLost) && !errors.Is(err, ErrNotSent) {
			t.Errorf("a dropped call ends with %v", err)
		}
	})
}

// Delayed frames arrive in order, and not too early.
func TestFaultDelay(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := pair(t)
		b.HandleCall(testKind, func(_ context.Context, _ uint64, body []byte) ([]byte, error) { return body, nil })
		attunetest.Eventually(t, "a call", func() bool { _, err := a.Call(within(t), b.o.ID, testKind, nil); return err == nil })
		const hold = 50 * time.Millisecond
		inject(t, a, Fault{Kind: FaultDelay, Peers: []string{"b"}, Delay: hold}, time.Hour)
		began := time.Now()
		if _, err := a.Call(within(t), b.o.ID, testKind, []byte("x")); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < 2*hold { // there and back; slower is no failure
			t.Errorf("a call took %v through two delays of %v", took, hold)
		}
	})
}

// A paused controller has no live peers.
func TestFaultPause(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := pair(t)
		b.HandleCall(testKind, func(_ context.Context, _ uint64, body []byte) ([]byte, error) { return body, nil })
		inject(t, a, Fault{Kind: FaultPause}, time.Hour)
		if !a.Paused() || b.Paused() {
			t.Error("the wrong controller is paused")
		}
		if _, err := a.Call(within(t), b.o.ID, testKind, nil); err == nil {
			t.Error("a paused controller communicates")
		}
		attunetest.Eventually(t, "b detects it as dead", func() bool { m, _ := b.Member(a.o.ID); return !m.Alive })
		a.ClearFaults()
		meet(t, a, b)
	})
}

// A clock fault affects only one controller, for as long as it lasts; two faults add up. It
// drops no messages.
func TestFaultClock(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := pair(t)
		b.HandleCall(testKind, func(_ context.Context, _ uint64, body []byte) ([]byte, error) { return body, nil })
		shows := func(c *Cluster, ahead time.Duration) {
			t.Helper()
			if off := time.Until(c.WallClock()); c.ClockOffset() != ahead || (off-ahead).Abs() > time.Minute {
				t.Errorf("%s: the clock is %v ahead, ClockOffset is %v, want %v", c.o.Name, off, c.ClockOffset(), ahead)
			}
		}
		f := inject(t, a, Fault{Kind: FaultClock, Offset: -2 * time.Hour}, time.Hour)
		if f.String() != "clock 2h0m0s behind" || time.Until(f.Until) > time.Hour {
			t.Errorf("%v until %v", f, f.Until)
		}
		shows(a, -2*time.Hour)
		shows(b, 0)
		inject(t, a, Fault{Kind: FaultClock, Offset: 3 * time.Hour}, time.Hour)
		shows(a, time.Hour)
		attunetest.Eventually(t, "a call", func() bool { _, err := a.Call(within(t), b.o.ID, testKind, nil); return err == nil })
		a.ClearFaults()
		inject(t, a, Fault{Kind: FaultClock, Offset: time.Hour}, 10*time.Millisecond)
		attunetest.Eventually(t, "the end", func() bool { return len(a.Faults()) == 0 })
		shows(a, 0)
	})
}

// Members that lost each other reconnect soon after a partition ends, however long the
// interval of the regular search is.
func TestReconnectAfterPartition(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		alone := func(o Options) Options { o.Expect = 1; return o }
		a := start(t, alone(options("a")))
		b := start(t, alone(options("b", a.GossipAddr())))
		a.SetCluster(testCluster)
		b.SetCluster(testCluster)
		meet(t, a, b)
		inject(t, a, Fault{Kind: FaultPartition, Peers: []string{"b"}}, time.Hour)
		for c, other := range map[*Cluster]*Cluster{a: b, b: a} {
			attunetest.Eventually(t, c.o.Name+" detects the other as dead", func() bool { m, _ := c.Member(other.o.ID); return !m.Alive })
			if wait := c.discovery.searchInterval(); wait > searchSoon {
				t.Errorf("%s searches for the other in %v", c.o.Name, wait)
			}
		}
		a.ClearFaults()
		meet(t, a, b)
		if wait := a.discovery.searchInterval(); wait != searchEvery {
			t.Errorf("with no member missing the next search is in %v", wait)
		}
	})
}

// A member that failed for good causes few searches, and fewest in a large cluster.
func TestSearchInterval(t *testing.T) {
	for _, w := range []struct {
		alive     int
		ago       time.Duration
		low, high time.Duration
	}{
		{0, time.Second, 100 * time.Millisecond, 200 * time.Millisecond},
		{2, time.Minute, time.Second, 2 * time.Second},
		{2, time.Hour, searchEvery / 2, searchEvery},
		{299, time.Second, searchEvery / 2, searchEvery},
	} {
		synctest.Test(t, func(t *testing.T) {
			self := newIdentity(Options{Expect: 300})
			self.hash.Store(Hash(testCluster))
			d := &discovery{self: self, members: self.newTable()}
			for i := range w.alive {
				d.members.Update(strconv.Itoa(i), "h:1", members.Meta{ID: uint64(2 + i)})
			}
			d.members.Update("failed", "h:1", members.Meta{ID: 1})
			d.members.MarkDead("failed")
			time.Sleep(w.ago)
			if wait := d.searchInterval(); wait < w.low || wait > w.high {
				t.Errorf("%d live, failed %v ago: the next search is in %v, want %v to %v", w.alive, w.ago, wait, w.low, w.high)
			}
			d.members.MarkLeft(1, members.Departure{At: time.Now()})
			if wait := d.searchInterval(); wait != searchEvery {
				t.Errorf("the next search for a member that left is in %v", wait)
			}
		})
	}
}
