package gossip

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/owner"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// While all agree on the membership, no increment is lost and no two get the same number, whatever
// the network does to frames short of losing them.
func TestIncrIsExactAmongMembers(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		s.ways(func(_, _ *ownerNode, kind byte) []time.Duration {
			ways := []time.Duration{s.between(100*time.Microsecond, 10*time.Millisecond)}
			for s.chance(0.2) {
				// Not before earlier frames: overtaken ones are never executed.
				ways = append(ways, s.between(30*time.Millisecond, 80*time.Millisecond))
			}
			if kind == wire.FrameUpdates && s.chance(0.05) {
				return nil // these are sent again
			}
			return ways
		})
		s.nodes[1].set("n", "0")
		time.Sleep(2 * time.Second)
		var numbers sync.Map
		var wg sync.WaitGroup
		const workers, each = 8, 25
		for _, x := range s.nodes {
			for range workers {
				wg.Go(func() {
					for i := 0; i < each; {
						ops := []attune.Op{x.incr("n", 1)}
						if i%5 == 0 {
							ops = []attune.Op{x.incr("n", 1), x.op(attune.Set, fmt.Sprint("k", i), "v"), x.incr("n", 1), x.incr("n", 1), x.incr("n", 1), x.incr("n", 1)}
						}
						for _, res := range x.submit(time.Minute, ops...) {
							if res.Status == attune.Stored {
								continue
							}
							if _, twice := numbers.LoadOrStore(res.Number, true); twice || res.Status != attune.Counted {
								t.Errorf("status %d (%v), number %d, known %v", res.Status, res.Err, res.Number, twice)
							}
							i++
						}
					}
				})
			}
		}
		wg.Wait()
		time.Sleep(5 * time.Second)
		for _, x := range s.nodes {
			x.want("n", strconv.Itoa(3*workers*each))
		}
	})
}

// The owner increments the value that a client has set here, and the client reads the result here,
// although changes travel slower than ops.
func TestReadYourWritesByWayOfTheOwner(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		key := s.keyOf(2)
		s.ways(func(_, _ *ownerNode, kind byte) []time.Duration {
			if kind == wire.FrameUpdates {
				return []time.Duration{40 * time.Millisecond}
			}
			return []time.Duration{time.Millisecond}
		})
		for i, x := range s.nodes {
			x.set(key, strconv.Itoa(100*i))
			for j := range 3 {
				res := x.one(x.incr(key, 1))
				if want := uint64(100*i + j + 1); res.Status != attune.Counted || res.Number != want {
					t.Fatalf("status %d (%v), number %d, want %d", res.Status, res.Err, res.Number, want)
				}
				x.want(key, strconv.Itoa(100*i+j+1))
			}
			// A change that is a refusal elsewhere, and tombstones.
			x.wantStatus(x.one(x.op(attune.Delete, key, "")), attune.Deleted)
			x.wantStatus(x.one(x.op(attune.Add, key, "a")), attune.Stored)
			x.want(key, "a")
			x.wantStatus(x.submit(time.Second, attune.Op{Verb: attune.Flush})[0], attune.Flushed)
			x.wantStatus(x.one(x.op(attune.Add, key, "b")), attune.Stored)
			x.want(key, "b")
			x.wantStatus(x.one(x.op(attune.Add, key, "c")), attune.NotStored)
		}
	})
}

// Another client's acknowledged write, once read here, is visible at the owner.
func TestWhatWasSeenHereIsThereAtTheOwner(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		a, b, own := s.nodes[0], s.nodes[1], s.nodes[2]
		key := s.keyOf(2)
		s.ways(func(from, to *ownerNode, kind byte) []time.Duration {
			if from == b && to == own && kind == wire.FrameUpdates {
				return []time.Duration{60 * time.Millisecond}
			}
			return []time.Duration{time.Millisecond}
		})
		b.set(key, "5")
		time.Sleep(5 * time.Millisecond)
		a.want(key, "5")
		own.wantMiss(key)
		if res := a.one(a.incr(key, 1)); res.Number != 6 {
			t.Errorf("status %d (%v), number %d", res.Status, res.Err, res.Number)
		}
	})
}

// At the causal level an owner's response is not visible before its dependencies, and its change is
// not visible on any member before those that the client had seen.
func TestOwnersKeepCauses(t *testing.T) {
	ownerCluster(t, 4, true, func(t *testing.T, s *ownerNet) {
		a, b, c, own := s.nodes[0], s.nodes[1], s.nodes[2], s.nodes[3]
		key := s.keyOf(3)
		slow := func(to ...*ownerNode) { // delays the updates from c to these
			s.ways(func(from, x *ownerNode, kind byte) []time.Duration {
				if from == c && kind == wire.FrameUpdates && slices.Contains(to, x) {
					return []time.Duration{100 * time.Millisecond}
				}
				return []time.Duration{time.Millisecond}
			})
		}
		slow(a)
		own.set(key, "0")
		time.Sleep(time.Second)
		// The owner has x of c, and a does not. Even a failed condition reveals it.
		c.set("x", "1")
		c.one(c.incr(key, 1))
		a.wantMiss("x")
		cas := a.op(attune.Set, key, "no")
		cas.Mode, cas.Compare = attune.IfCAS, 1
		a.wantStatus(a.one(cas), attune.Exists)
		a.want("x", "1")

		// The other way round: a has y of c; b and the owner do not.
		time.Sleep(100 * time.Millisecond) // the updates of c have reached a
		slow(b, own)
		c.set("y", "1")
		time.Sleep(10 * time.Millisecond)
		a.want("y", "1")
		own.wantMiss("y")
		if res := a.one(a.incr(key, 100)); res.Number != 101 {
			t.Errorf("status %d (%v), number %d", res.Status, res.Err, res.Number)
		}
		for range 300 {
			if string(b.get(key).Item.Value) == "101" {
				b.want("y", "1")
			}
			time.Sleep(time.Millisecond)
		}
		b.want(key, "101")
	})
}

func TestOneWinner(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		s.ways(func(*ownerNode, *ownerNode, byte) []time.Duration {
			return []time.Duration{s.between(100*time.Microsecond, 5*time.Millisecond)}
		})
		race := func(want attune.Status, op func(x *ownerNode) attune.Op) (won int) {
			var wins atomic.Int32
			var wg sync.WaitGroup
			for _, x := range s.nodes {
				for range 4 {
					wg.Go(func() {
						if x.one(op(x)).Status == want {
							wins.Add(1)
						}
					})
				}
			}
			wg.Wait()
			return int(wins.Load())
		}
		for i := range 20 {
			key := fmt.Sprint("lock", i)
			if n := race(attune.Stored, func(x *ownerNode) attune.Op { return x.op(attune.Add, key, "mine") }); n != 1 {
				t.Errorf("%d have added %s", n, key)
			}
			unique := s.nodes[i%3].get(key).Item.CAS
			if unique == 0 {
				time.Sleep(20 * time.Millisecond)
				unique = s.nodes[i%3].get(key).Item.CAS
			}
			n := race(attune.Stored, func(x *ownerNode) attune.Op {
				op := x.op(attune.Set, key, "cas")
				op.Mode, op.Compare = attune.IfCAS, unique
				return op
			})
			if n != 1 {
				t.Errorf("%d cas of one unique of %s", n, key)
			}
		}
	})
}

// One client's pipelined ops have the same results as on one controller alone.
func TestPipelinedOpsKeepTheirOrder(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		s.ways(func(_, _ *ownerNode, kind byte) []time.Duration {
			ways := []time.Duration{s.between(100*time.Microsecond, 3*time.Millisecond)}
			if s.chance(0.1) {
				ways = append(ways, s.between(20*time.Millisecond, 40*time.Millisecond))
			}
			return ways
		})
		alone := open(t, embedded(t), 0)
		rng := rand.New(rand.NewPCG(3, 4))
		verbs := []attune.Verb{attune.Get, attune.Set, attune.Add, attune.Replace, attune.Append, attune.Prepend, attune.Delete, attune.Incr, attune.Decr, attune.Touch, attune.Flush}
		for round := range 60 {
			x := s.nodes[rng.IntN(3)]
			ops := make([]attune.Op, 1+rng.IntN(40))
			theirs := make([]attune.Op, len(ops))
			for i := range ops {
				verb := verbs[rng.IntN(len(verbs))]
				if verb == attune.Flush && rng.IntN(10) > 0 {
					verb = attune.Incr
				}
				op := attune.Op{Verb: verb, Key: attune.Key{Text: fmt.Append(nil, "k", rng.IntN(4))}}
				switch verb {
				case attune.Get:
					op.Mode = attune.Retime | attune.WantValue
				case attune.Set, attune.Add, attune.Replace, attune.Append, attune.Prepend:
					op.Value = strconv.AppendInt(nil, rng.Int64N(50), 10)
				case attune.Incr, attune.Decr:
					op.Delta = rng.Uint64N(5)
				case attune.Flush:
					op.Key = attune.Key{}
				}
				ops[i], theirs[i] = op, op
				if verb != attune.Flush {
					ops[i].Key.Hash, theirs[i].Key.Hash = x.replica.Hash(op.Key.Text), alone.replica.Hash(op.Key.Text)
				}
			}
			want := make([]attune.Result, len(ops))
			alone.run(t.Context(), theirs, want)
			for i, res := range x.submit(time.Minute, ops...) {
				if res.Status != want[i].Status || res.Number != want[i].Number || string(res.Item.Value) != string(want[i].Item.Value) {
					t.Fatalf("round %d, op %d of verb %d on %s: status %d (%v) number %d value %q, alone %d %d %q", round, i, ops[i].Verb, ops[i].Key.Text,
						res.Status, res.Err, res.Number, res.Item.Value, want[i].Status, want[i].Number, want[i].Item.Value)
				}
			}
			time.Sleep(50 * time.Millisecond) // the next client may be elsewhere
		}
	})
}

// Many Calls share frames.
func TestCallsShareFrames(t *testing.T) {
	ownerCluster(t, 2, false, func(t *testing.T, s *ownerNet) {
		a, own := s.nodes[0], s.nodes[1]
		s.ways(func(*ownerNode, *ownerNode, byte) []time.Duration { return []time.Duration{5 * time.Millisecond} })
		key := s.keyOf(1)
		a.set(key, "0")
		time.Sleep(time.Second)
		before := own.got[wire.FrameForward].Load()
		var wg sync.WaitGroup
		for range 300 {
			wg.Go(func() { a.wantStatus(a.one(a.incr(key, 1)), attune.Counted) })
		}
		wg.Wait()
		if n := own.got[wire.FrameForward].Load() - before; n > 6 {
			t.Errorf("%d frames for 300 ops at a time", n)
		}
		// Values larger than a frame may be.
		big := a.op(attune.Append, key, string(make([]byte, 3*owner.MaxForward)))
		big.Mode = attune.Vivify
		for _, res := range a.submit(time.Second, big, big, a.incr(key, 1), big) {
			if res.Status == attune.Failed {
				t.Errorf("%+v", res)
			}
		}
	})
}

// An op is acknowledged by its owner when enough members have it.
func TestOwnersWaitForAcknowledgements(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		for _, x := range s.nodes {
			x.writeAcks(All)
		}
		key := s.keyOf(2)
		for _, x := range s.nodes {
			key := key + strconv.Itoa(x.at)
			x.wantStatus(x.one(x.op(attune.Add, key, "v")), attune.Stored)
			for _, o := range s.nodes {
				o.want(key, "v")
			}
		}
	})
}

func TestAnOwnerWaitsForTheFlushOfAPrefix(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		x, key := s.nodes[0], s.keyOf(1)
		x.set(key, "5")
		time.Sleep(time.Second)
		s.ways(func(from, to *ownerNode, kind byte) []time.Duration {
			if kind == wire.FrameUpdates {
				return []time.Duration{50 * time.Millisecond}
			}
			return fast(from, to, kind)
		})
		rule, err := x.replica.Index.PrefixRule([]byte(key[:1]))
		if err := errors.Join(err, x.core.FlushPrefix(&rule)); err != nil {
			t.Fatal(err)
		}
		if res := x.one(x.incr(key, 1)); res.Status != attune.NotFound {
			t.Errorf("incr after the flush: %+v", res)
		}
	})
}

// Routing adds no cost to ops that are executed locally.
func TestLocalOpsAllocateNothing(t *testing.T) {
	ownerCluster(t, 3, false, func(t *testing.T, s *ownerNet) {
		x := s.nodes[0]
		key := s.keyOf(0)
		x.set(key, "0")
		c := &attune.Call{Ctx: context.Background(), Ops: []attune.Op{x.op(attune.Set, key, "7"), x.incr(key, 1)}, Res: make([]attune.Result, 2)}
		var alone, owners float64
		for range 10 { // the goroutines that send changes allocate meanwhile, or not
			alone = testing.AllocsPerRun(200, func() { x.run(c.Ctx, c.Ops, c.Res) })
			owners = testing.AllocsPerRun(200, func() {
				if !x.Write(c) {
					t.Error("it is not answered at once")
				}
			})
			if owners <= alone {
				return
			}
		}
		t.Errorf("%v allocations, %v without owners", owners, alone)
	})
}

// Many clients on one counter whose owner is elsewhere. A connection costs what it
// does in memory: nothing.
func BenchmarkForwardedIncr(b *testing.B) {
	for _, clients := range []int{1, 256} {
		b.Run(fmt.Sprint(clients, "clients"), func(b *testing.B) {
			s := openOwners(b, 2, false)
			defer s.close()
			s.ways(func(*ownerNode, *ownerNode, byte) []time.Duration { return []time.Duration{0} })
			x, key := s.nodes[0], s.keyOf(1)
			x.set(key, "0")
			b.ReportAllocs()
			b.ResetTimer()
			var left atomic.Int64
			left.Store(int64(b.N))
			var wg sync.WaitGroup
			for range clients {
				wg.Go(func() {
					done := make(chan struct{}, 1)
					c := &attune.Call{Ctx: context.Background(), Ops: []attune.Op{x.incr(key, 1)}, Res: make([]attune.Result, 1), Done: func() { done <- struct{}{} }}
					for left.Add(-1) >= 0 {
						if !x.Write(c) {
							<-done
						}
						if c.Res[0].Status != attune.Counted {
							b.Error(c.Res[0])
						}
					}
				})
			}
			wg.Wait()
		})
	}
}
