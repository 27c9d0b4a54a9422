package admission

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/pressure"
)

const (
	opTimeout = time.Second
	heavyCost = lightBatch + 1
)

func simulate(t *testing.T, test func(t *testing.T, a *Admission)) {
	synctest.Test(t, func(t *testing.T) { test(t, New(budget.New(0), func() time.Duration { return opTimeout })) })
}

// batch is a ticket that has entered with some writes.
type batch struct {
	*Blocking
	waits bool
}

func enter(a *Admission, writes ...Write) *batch {
	b := &batch{Blocking: a.NewBlocking()}
	for _, w := range writes {
		b.AddWrite(w)
	}
	b.waits = !b.EnterWrites(time.Now())
	return b
}

// state returns w if the batch waits, r if it is refused, and x if it may be executed.
func (b *batch) state() byte {
	if b.waits && len(b.resumed) > 0 {
		b.EndWait(time.Now())
		b.waits = false
	}
	switch {
	case b.waits:
		return 'w'
	case b.Refused():
		return 'r'
	}
	return 'x'
}

func wantStates(t *testing.T, want string, batches ...*batch) {
	t.Helper()
	synctest.Wait()
	var got []byte
	for _, b := range batches {
		got = append(got, b.state())
	}
	if string(got) != want {
		t.Fatalf("the batches are in the states %s, want %s", got, want)
	}
}

// engine is a shard whose room the test sets.
type engine struct {
	*Shard
	reported atomic.Pointer[pressure.Room]
}

func newEngine(a *Admission, room pressure.Room) *engine {
	e := new(engine)
	e.reported.Store(&room)
	e.Shard = a.NewShard(func() pressure.Room { return *e.reported.Load() })
	return e
}

func (e *engine) write(bytes int) Write { return Write{Shard: e.Shard, Room: bytes} }

var fillsWindow = Write{Window: leastWindow, Quorum: true}

func TestWindowShrinksAndThenRefuses(t *testing.T) {
	simulate(t, func(t *testing.T, a *Admission) {
		w := &a.windows[heavy].bytes
		w.SetLimit(4 * leastWindow)
		var b []*batch
		for range 8 {
			b = append(b, enter(a, fillsWindow))
		}
		wantStates(t, "xxxxwwww", b...)
		wantStates(t, "x", enter(a, Write{Window: lightBatch, Quorum: true}))
		b[4].Close() // its client has gone
		b[0].Close()
		wantStates(t, "xww", b[5:]...)

		time.Sleep(opTimeout / 2)
		before := w.Limit()
		b[1].Close()
		b[2].Close()
		if w.Limit() != before/2 {
			t.Errorf("after slow batches the window has gone from %d to %d", before, w.Limit())
		}
		gossip := enter(a, Write{Window: leastWindow})
		time.Sleep(opTimeout - tickEvery) // none completes
		wantStates(t, "wwx", b[6], b[7], gossip)
		time.Sleep(tickEvery)
		wantStates(t, "rr", b[6:]...)

		b[3].Fail()
		b[3].Close()
		admitted, refused, gossip := enter(a, fillsWindow), enter(a, fillsWindow), enter(a, Write{Window: leastWindow})
		time.Sleep(tickEvery)
		wantStates(t, "xrx", admitted, refused, gossip) // none waits while those before it time out
		for _, each := range append(b, admitted, refused, gossip) {
			each.Close()
		}
		if w.Used() != 0 || a.Waiting() != 0 {
			t.Errorf("%d bytes are held, and %d tickets wait", w.Used(), a.Waiting())
		}
	})
}

// However long a batch waits, it is neither refused nor let through while others complete.
func TestAQueueThatMovesKeepsItsOrder(t *testing.T) {
	simulate(t, func(t *testing.T, a *Admission) {
		for _, w := range []Write{fillsWindow, newEngine(a, pressure.Room{Bytes: 1}).write(heavyCost)} {
			var b []*batch
			for range 100 {
				b = append(b, enter(a, w))
			}
			for i := range len(b) - 1 {
				time.Sleep(opTimeout / 2)
				wantStates(t, "xw", b[i], b[i+1])
				b[i].Close()
			}
		}
	})
}

// Although no batch waits, a window grows to what the links are known to carry in a quarter of op-timeout.
func TestWindowGrowsBeforeItIsFull(t *testing.T) {
	const cost = leastWindow / 4
	for took, want := range map[time.Duration]int64{time.Millisecond: 16 << 20, 25 * time.Millisecond: 9 * cost, 100 * time.Millisecond: leastWindow} {
		simulate(t, func(t *testing.T, a *Admission) {
			for range 1000 {
				b := enter(a, Write{Window: cost})
				time.Sleep(took)
				b.Close()
			}
			if got := a.windows[heavy].bytes.Limit(); got != want {
				t.Errorf("batches take %v: the window has %d bytes, want %d", took, got, want)
			}
		})
	}
}

// A batch waits once, however many of its shards have stalled.
func TestWritesProceedSlowlyInAStall(t *testing.T) {
	for name, c := range map[string]struct {
		room          pressure.Room
		cost          int
		timeout, want time.Duration
	}{
		"heavy":             {pressure.Room{Reason: pressure.Peer}, heavyCost, time.Hour, 800 * time.Millisecond},
		"forwarded":         {pressure.Room{Reason: pressure.Peer}, heavyCost, 5 * time.Millisecond, 4 * time.Millisecond},
		"light, peer":       {pressure.Room{Reason: pressure.Peer}, writeCost, time.Hour, 0},
		"light, backend":    {pressure.Room{Reason: pressure.Backend}, writeCost, time.Hour, 50 * time.Millisecond},
		"light, tombstones": {pressure.Room{Reason: pressure.Tombstones}, writeCost, time.Hour, 50 * time.Millisecond},
		"light, critical":   {pressure.Room{Reason: pressure.Backend, Critical: true}, writeCost, time.Hour, 800 * time.Millisecond},
	} {
		simulate(t, func(t *testing.T, a *Admission) {
			b, began := a.NewBlocking(), time.Now()
			defer b.Close()
			for range 3 {
				b.AddWrite(newEngine(a, c.room).write(c.cost))
			}
			err := b.AwaitWrites(t.Context(), began.Add(c.timeout))
			if took := time.Since(began); err != nil || b.Refused() || took != c.want {
				t.Errorf("%s: waited for %v, want %v; refused: %t, %v", name, took, c.want, b.Refused(), err)
			}
			if counted := a.history[c.room.Reason].seconds; counted != c.want.Seconds() {
				t.Errorf("%s: the metric has %v seconds", name, counted)
			}
		})
	}
}

func TestRoomIsReservedUntilTheEngineHasTheWrites(t *testing.T) {
	simulate(t, func(t *testing.T, a *Admission) {
		full, other := newEngine(a, pressure.Room{}), newEngine(a, pressure.Room{Bytes: 1})
		var b []*batch
		for range 4 {
			b = append(b, enter(a, full.write(heavyCost)))
		}
		wantStates(t, "wwwwx", append(slices.Clone(b), enter(a, other.write(heavyCost)))...)
		full.reported.Store(&pressure.Room{Bytes: 2 * heavyCost})
		a.Relieved()
		wantStates(t, "xxww", b...)
		wantStates(t, "x", enter(a, full.write(writeCost)))
		b[0].Started(time.Now())
		wantStates(t, "xxxw", b...)
	})
}

func TestSilentUploadsAreInterrupted(t *testing.T) {
	simulate(t, func(t *testing.T, a *Admission) {
		half := int(a.budget.Uploads.Limit() / 2)
		var interrupted [2]atomic.Bool
		silent, complete, waiting, gone := a.NewBlocking(), a.NewBlocking(), a.NewBlocking(), a.NewBlocking()
		for i, b := range []*Blocking{silent, complete} {
			b.EnterUpload(half, time.Now())
			b.Receiving(func() { interrupted[i].Store(true) }, time.Now())
		}
		complete.Received()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := gone.AwaitUpload(ctx, half); !errors.Is(err, context.DeadlineExceeded) || a.Waiting() != 0 {
			t.Errorf("a cancelled upload: %v, and %d wait", err, a.Waiting())
		}
		began := time.Now()
		if err := waiting.AwaitUpload(t.Context(), half); err != nil || !waiting.Refused() || time.Since(began) != 5*time.Second {
			t.Errorf("refused: %t after %v, %v", waiting.Refused(), time.Since(began), err)
		}
		if !interrupted[0].Load() || interrupted[1].Load() {
			t.Errorf("interrupted: %t and %t", interrupted[0].Load(), interrupted[1].Load())
		}
	})
}

// Batches name their shards in any order. None blocks another until a stall, and no shard exceeds its room.
func TestBatchesForSeveralShardsDoNotDeadlock(t *testing.T) {
	simulate(t, func(t *testing.T, a *Admission) {
		var engines [5]*engine
		var running [len(engines)]atomic.Int32
		for i := range engines {
			engines[i] = newEngine(a, pressure.Room{Bytes: 1})
		}
		var clients sync.WaitGroup
		for seed := range uint64(200) {
			clients.Go(func() {
				r, b := rand.New(rand.NewPCG(seed, 0)), a.NewBlocking()
				defer b.Close()
				shards := r.Perm(len(engines))[:1+r.IntN(3)]
				for _, i := range shards {
					b.AddWrite(Write{Shard: engines[i].Shard, Room: heavyCost, Window: r.IntN(2) * leastWindow / 8})
				}
				if err := b.AwaitWrites(t.Context(), time.Time{}); err != nil {
					t.Error(err)
				}
				for _, i := range shards {
					if running[i].Add(1) > 1 {
						t.Errorf("batch %d exceeds the room of shard %d", seed, i)
					}
					defer running[i].Add(-1)
				}
				time.Sleep(time.Millisecond)
			})
		}
		clients.Wait()
	})
}
