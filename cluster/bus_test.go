package cluster

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// sharded returns two controllers that may have several shards.
func sharded(t *testing.T) (a, b *Cluster) {
	o := options("a")
	o.ID, o.Sharded = 1, true
	a = start(t, o)
	o = options("b", a.GossipAddr())
	o.ID, o.Sharded = 2, true
	b = start(t, o)
	a.SetCluster(testCluster)
	b.SetCluster(testCluster)
	meet(t, a, b)
	attunetest.Eventually(t, "both know the other's cluster", func() bool {
		x, _ := a.Member(2)
		y, _ := b.Member(1)
		return x.Cluster != 0 && y.Cluster != 0
	})
	return a, b
}

func openBus(t *testing.T, c *Cluster, shard uint16, incarnations map[uint64]uint16) *Bus {
	t.Helper()
	p, err := c.OpenBus(shard, incarnations)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// Each shard has its own handlers for frames, calls and streams, which receive the sender's replica
// id.
func TestPortsOfShards(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := sharded(t)
		type got struct {
			shard uint16
			from  uint64
			body  string
		}
		came := make(chan got, 10)
		incarnations := map[uint64]uint16{1: 3, 2: 5}
		for shard := range uint16(3) {
			bus := b.Bus
			if shard > 0 {
				bus = openBus(t, b, shard, incarnations)
				defer bus.Close()
			}
			bus.Handle(testKind, func(from uint64, body []byte) { came <- got{shard, from, string(body)} })
			bus.HandleCall(testKind, func(_ context.Context, from uint64, body []byte) ([]byte, error) {
				came <- got{shard, from, string(body)}
				return append(body, '!'), nil
			})
			bus.HandleStream(testKind, func(_ context.Context, from uint64, request []byte, w io.Writer) error {
				came <- got{shard, from, string(request)}
				_, err := w.Write(append(request, '!'))
				return err
			})
		}
		for shard, size := range []int{3, copyBelow, 3 << 20} { // copied, and written from their own memory
			bus, from, to := a.Bus, uint64(1), uint64(2)
			if shard > 0 {
				bus, from, to = openBus(t, a, uint16(shard), incarnations), ReplicaID(1, 3), ReplicaID(2, 5)
				defer bus.Close()
			}
			text := strings.Repeat("x", min(size, DefaultLimit-100))
			want := got{uint16(shard), from, text}
			if !bus.Send(to, Log, testKind, []byte(text)) {
				t.Error("not sent")
			} else if g := receive(t, "a frame", came); g != want {
				t.Errorf("a frame for shard %d came to %d from %x, with %d bytes", shard, g.shard, g.from, len(g.body))
			}
			if answer, err := bus.Call(within(t), to, testKind, []byte(text)); err != nil || string(answer) != text+"!" {
				t.Errorf("shard %d: %v, %d bytes", shard, err, len(answer))
			} else if g := receive(t, "a call", came); g != want {
				t.Errorf("a call for shard %d came to %d from %x", shard, g.shard, g.from)
			}
			r, err := bus.Stream(within(t), to, testKind, []byte(text))
			if err != nil {
				t.Fatal(err)
			}
			if answer, err := io.ReadAll(r); err != nil || string(answer) != text+"!" {
				t.Errorf("shard %d: %v, %d bytes", shard, err, len(answer))
			} else if g := receive(t, "a stream", came); g != want {
				t.Errorf("a stream for shard %d came to %d from %x", shard, g.shard, g.from)
			}
			r.Close()
			var ids []uint64
			for _, m := range bus.Members() {
				ids = append(ids, m.ID)
			}
			if !slices.Equal(ids, []uint64{from, to}) {
				t.Errorf("the members of shard %d are %x", shard, ids)
			}
		}
	})
}

// A removed or replaced replica receives nothing, and a call to it returns an error.
func TestAnotherReplica(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := sharded(t)
		p := openBus(t, a, 1, map[uint64]uint16{1: 1, 2: 1})
		defer p.Close()
		ask := func(to uint64) error {
			_, err := p.Call(within(t), to, testKind, nil)
			return err
		}
		if err := ask(ReplicaID(2, 1)); !errors.Is(err, ErrNotSent) {
			t.Error("no replica:", err)
		}
		q := openBus(t, b, 1, map[uint64]uint16{1: 1, 2: 2})
		frames, calls, release := make(chan string, 9), make(chan context.Context, 1), make(chan bool)
		q.Handle(testKind, func(_ uint64, body []byte) { frames <- string(body) })
		q.HandleCall(testKind, func(ctx context.Context, _ uint64, _ []byte) ([]byte, error) {
			calls <- ctx
			<-release
			return nil, ctx.Err()
		})
		p.Send(ReplicaID(2, 1), Log, testKind, make([]byte, 2*DefaultLimit)) // it is no reason to disconnect
		if err := ask(ReplicaID(2, 1)); !errors.Is(err, ErrNotSent) {
			t.Error("another replica:", err)
		}
		p.Send(ReplicaID(2, 2), Log, testKind, []byte("second"))
		if body := receive(t, "a frame", frames); body != "second" {
			t.Errorf("a frame of %d bytes for a former replica", len(body))
		}
		if _, err := b.OpenBus(1, map[uint64]uint16{2: 3}); err == nil {
			t.Error("two replicas of a shard on one controller")
		}
		// Close waits for running handlers, and starts no new ones.
		answered, closed := make(chan error, 1), make(chan bool)
		go func() { answered <- ask(ReplicaID(2, 2)) }()
		handling := receive(t, "a call", calls)
		go func() { q.Close(); close(closed) }()
		<-handling.Done() // the context of q ends a moment earlier
		if !errors.Is(handling.Err(), context.Canceled) {
			t.Error("Close has not cancelled the handler:", handling.Err())
		}
		select {
		case <-closed:
			t.Error("closed while a handler runs")
		default:
		}
		close(release)
		receive(t, "closed", closed)
		if err := receive(t, "the answer", answered); err == nil || errors.Is(err, ErrNotSent) {
			t.Error("it was executed:", err)
		}
		if err := ask(ReplicaID(2, 2)); !errors.Is(err, ErrNotSent) {
			t.Error("after Close:", err)
		}
		openBus(t, b, 1, map[uint64]uint16{2: 3}).Close()
	})
}

// The metadata group of an attempt to reshard gets no frame of an earlier one. Without a number, it is any attempt.
func TestFramesOfAnotherAttemptAreDropped(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := sharded(t)
		openMetadata := func(c *Cluster, attempt uint16) *Bus {
			p, err := c.OpenMetadata(attempt)
			if err != nil {
				t.Fatal(err)
			}
			return p
		}
		received := make(chan byte, 3)
		to := openMetadata(b, 2)
		defer to.Close()
		to.Handle(testKind, func(_ uint64, body []byte) { received <- body[0] })
		for _, attempt := range []uint16{1, 2, 0} {
			from := openMetadata(a, attempt)
			attunetest.Eventually(t, "the frame is queued", func() bool { return from.Send(2, Log, testKind, []byte{byte(attempt)}) })
			from.Close()
		}
		if first, second := <-received, <-received; first != 2 || second != 0 {
			t.Errorf("received the frames of attempts %d and %d", first, second)
		}
	})
}
