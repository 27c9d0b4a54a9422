package gossip

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/owner"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/internal/report/failure"
)

// Killing an owner fails only the ops in flight, which are not retried.
func TestTheOwnerIsKilled(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		a, b := s.nodes[0], s.nodes[1]
		key := s.keyOf(2)
		a.set(key, "0")
		time.Sleep(time.Second)
		mute := atomic.Bool{}
		s.ways(func(_, _ *ownerNode, kind byte) []time.Duration {
			if mute.Load() && kind == wire.FrameAnswer {
				return nil
			}
			return []time.Duration{time.Millisecond}
		})
		mute.Store(true)
		began := time.Now()
		var wg sync.WaitGroup
		wg.Go(func() {
			res := a.submit(10*time.Second, a.incr(key, 1), a.op(attune.Set, "after", "1"))
			if res[0].Status != attune.Failed || !errors.Is(res[0].Err, owner.ErrUnknown) || res[1].Status != attune.Stored {
				t.Errorf("%+v", res)
			}
			if took := time.Since(began); took > 200*time.Millisecond {
				t.Errorf("it took %v to find out", took)
			}
		})
		time.Sleep(20 * time.Millisecond)
		s.kill(2)
		wg.Wait()
		mute.Store(false)
		a.want(key, "1") // it was executed once
		time.Sleep(2 * time.Second)
		if live := a.owners.Live(); len(live) != 2 {
			t.Fatalf("%d owners", len(live))
		}
		for i := range uint64(20) {
			x := []*ownerNode{a, b}[i%2]
			if res := x.one(x.incr(key, 1)); res.Number != i+2 {
				t.Fatalf("status %d (%v), number %d, want %d", res.Status, res.Err, res.Number, i+2)
			}
		}
	})
}

// A failed connection causes no wait: the next owner executes the op.
func TestTheOwnerCannotBeReached(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		a := s.nodes[0]
		key := s.keyOf(2)
		a.set(key, "0")
		time.Sleep(100 * time.Millisecond)
		a.mu.Lock()
		a.down[2] = true
		a.mu.Unlock()
		if res := a.one(a.incr(key, 1)); res.Number != 1 {
			t.Errorf("status %d (%v), number %d", res.Status, res.Err, res.Number)
		}
		a.mu.Lock()
		a.down[1] = true
		a.mu.Unlock()
		began := time.Now()
		if res := a.one(a.incr(key, 1)); res.Number != 2 {
			t.Errorf("status %d (%v), number %d", res.Status, res.Err, res.Number)
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("it took %v to decide here", took)
		}
	})
}

// An owner that does not respond delays clients until their deadline at most; one that does not
// serve causes no delay.
func TestTheOwnerIsSilent(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		a, own := s.nodes[0], s.nodes[2]
		key := s.keyOf(2)
		a.set(key, "0")
		time.Sleep(time.Second)
		way := s.silence(own, wire.FrameAnswer)
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				began := time.Now()
				res := a.submit(300*time.Millisecond, a.incr(key, 1), a.incr(key, 1), a.op(attune.Set, "x", "1"), a.incr(key, 1))
				if took := time.Since(began); took < 300*time.Millisecond || took > 300*time.Millisecond+2*peers.DigestEvery {
					t.Errorf("it took %v", took)
				}
				for _, r := range res {
					if r.Status != attune.Failed || r.Err == nil {
						t.Errorf("%+v", r)
					}
				}
			})
			time.Sleep(time.Millisecond)
		}
		wg.Wait()
		time.Sleep(100 * time.Millisecond)

		s.ways(way)
		synctest.Wait()
		own.clock.Correct([]int64{-60_000, -60_000}, time.Second) // it is skewed, and does not serve
		began := time.Now()
		if res := a.one(a.incr(key, 1)); res.Status != attune.Counted {
			t.Errorf("%+v", res)
		}
		if took := time.Since(began); took > 10*time.Millisecond || own.owners.Stats().Refused == 0 {
			t.Errorf("it took %v to be refused: %+v", took, own.owners.Stats())
		}
	})
}

// An owner that cannot get the client's writes rejects the op, and the client's own controller
// executes it: no acknowledged write is undone.
func TestTheOwnerIsBehind(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		a, b := s.nodes[0], s.nodes[1]
		key := s.keyOf(2)
		b.set(key, "7")
		time.Sleep(time.Second)
		way := s.silence(a, wire.FrameUpdates)
		a.set(key, "100")
		res := a.submit(2*time.Second, a.incr(key, 1), a.incr(key, 1))
		if res[0].Number != 101 || res[1].Number != 102 {
			t.Errorf("%+v", res)
		}
		s.ways(way)
		time.Sleep(5 * time.Second)
		for _, x := range s.nodes {
			x.want(key, "102")
		}
	})
}

// An owner with an overloaded backend delays forwarded ops, and reports them as not executed if
// they time out.
func TestTheOwnerHasNoSpace(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		a, own := s.nodes[0], s.nodes[2]
		var full atomic.Bool
		own.wait = func(c *attune.Call) bool {
			time.Sleep(100 * time.Millisecond)
			if full.Load() {
				c.Res[0] = attune.Result{Status: attune.Failed, Err: repair.ErrBehind}
				return false
			}
			return true
		}
		key := s.keyOf(2)
		a.set(key, "7")
		full.Store(true)
		if res := a.one(a.incr(key, 1)); res.Status != attune.Failed {
			t.Errorf("%+v", res)
		}
		full.Store(false)
		began := time.Now()
		if res := a.one(a.incr(key, 1)); res.Number != 8 {
			t.Errorf("%+v", res)
		}
		if took := time.Since(began); took < 100*time.Millisecond {
			t.Errorf("it took %v", took)
		}
	})
}

// No op is lost or counted twice unless its client gets "outcome unknown".
func TestLostFrames(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		s.ways(func(_, _ *ownerNode, kind byte) []time.Duration {
			if s.chance(0.05) {
				return nil
			}
			ways := []time.Duration{s.between(100*time.Microsecond, 2*time.Millisecond)}
			if s.chance(0.05) {
				ways = append(ways, s.between(0, 2*time.Second))
			}
			return ways
		})
		s.nodes[0].set("n", "0")
		time.Sleep(5 * time.Second)
		var done, unknown atomic.Int64
		var wg sync.WaitGroup
		for _, x := range s.nodes {
			for range 4 {
				wg.Go(func() {
					for range 30 {
						// Longer than changes are lost for, so no owner refuses.
						switch res := x.submit(5*time.Second, x.incr("n", 1))[0]; {
						case res.Status == attune.Counted:
							done.Add(1)
						case errors.Is(res.Err, owner.ErrUnknown), errors.Is(res.Err, owner.ErrUnseen):
							unknown.Add(1)
						case !errors.Is(res.Err, owner.ErrNotDone):
							t.Errorf("%+v", res)
						}
					}
				})
			}
		}
		wg.Wait()
		time.Sleep(10 * time.Second)
		refused := uint64(0)
		for _, x := range s.nodes {
			refused += x.owners.Stats().Refused
		}
		n, _ := strconv.ParseInt(string(s.nodes[0].get("n").Item.Value), 10, 64)
		t.Log(done.Load(), "done,", unknown.Load(), "unknown,", refused, "refused, total", n)
		if refused == 0 && (n < done.Load() || n > done.Load()+unknown.Load()) {
			t.Error("the sum is wrong")
		}
	})
}

// Ops in flight do not delay closing, and their clients get a response: a replica that has moved is closed while
// its controller goes on.
func TestCloseWithCallsUnderWay(t *testing.T) {
	ownerCluster(t, 3, true, func(t *testing.T, s *ownerNet) {
		a := s.nodes[0]
		s.ways(func(_, to *ownerNode, kind byte) []time.Duration {
			if kind == wire.FrameForward && to.at == 1 {
				return fast(a, to, kind)
			}
			return nil
		})
		a.set("never sent", "1") // so one owner waits for changes that never arrive, and one gets no op
		var failed atomic.Int32
		write := func(owner int) {
			for _, res := range a.submit(0, a.incr(s.keyOf(owner), 1), a.op(attune.Set, "next", "v"), a.incr(s.keyOf(owner), 1)) {
				if res.Status == attune.Failed {
					failed.Add(1)
				}
			}
		}
		for i := range 10 {
			go write(1 + i%2)
		}
		time.Sleep(time.Millisecond)
		a.owners.Close()
		go write(1)
		time.Sleep(time.Millisecond)
		if got := failed.Load(); got != 3*11 {
			t.Errorf("%d of %d ops have failed", got, 3*11)
		}
	})
}

// A member that shuts down rejects ops, so that no outcome is unknown.
func TestAnOwnerThatCloses(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		key := s.keyOf(2)
		s.nodes[2].set(key, "0")
		time.Sleep(time.Second)
		var wg sync.WaitGroup
		for _, x := range s.nodes[:2] {
			for range 20 {
				wg.Go(func() {
					for range 10 {
						x.wantStatus(x.one(x.incr(key, 1)), attune.Counted)
					}
				})
			}
		}
		time.Sleep(3 * time.Millisecond)
		s.nodes[2].owners.Close()
		wg.Wait()
	})
}

// An op that failed with an unknown outcome is not executed later, wherever it was delayed and at
// any clock skew.
func TestALateOpIsRefused(t *testing.T) {
	for _, causal := range []bool{false, true} {
		for _, ahead := range []time.Duration{0, 3 * time.Second, -3 * time.Second} {
			synctest.Test(t, func(t *testing.T) {
				s := openOwners(t, 3, causal, setup{ahead: ahead})
				defer s.close()
				a, own := s.nodes[0], s.nodes[2]
				key := s.keyOf(2)
				a.set(key, "0")
				for _, late := range []time.Duration{900 * time.Millisecond, 1100 * time.Millisecond, 2500 * time.Millisecond} {
					s.ways(func(from, to *ownerNode, kind byte) []time.Duration {
						if kind == wire.FrameForward {
							return []time.Duration{late}
						}
						return fast(from, to, kind)
					})
					if res := a.one(a.incr(key, 1)); (res.Status == attune.Counted) != (late < time.Second) {
						t.Errorf("clock %v ahead, frame %v late: %+v", ahead, late, res)
					}
					time.Sleep(3 * time.Second)
				}
				own.want(key, "1")
			})
		}
	}
}

// A client reads its acknowledged write until that is overwritten, even if the network loses
// changes.
func TestReadYourWritesThroughLoss(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		s.ways(func(_, _ *ownerNode, kind byte) []time.Duration {
			if kind != wire.FrameForward && kind != wire.FrameAnswer && s.chance(0.3) {
				return nil // those two have a connection that breaks instead
			}
			return []time.Duration{time.Millisecond}
		})
		acked, failed := 0, 0
		for i := range 100 {
			x, key := s.nodes[i%3], fmt.Sprint("lock", i)
			if res := x.one(x.op(attune.Add, key, "1")); res.Status != attune.Stored {
				failed++
				x.one(x.op(attune.Delete, key, "")) // in case
				continue
			}
			acked++
			x.want(key, "1")
			if res := x.one(x.incr(key, 1)); res.Status == attune.Counted {
				x.want(key, "2")
			}
			big := x.op(attune.Append, key, string(make([]byte, 100<<10)))
			if res := x.one(big); res.Status == attune.Stored {
				if n := x.get(key).Item.Size; n != 1+100<<10 {
					t.Errorf("%d bytes after an append", n)
				}
			}
			x.wantStatus(x.one(x.op(attune.Delete, key, "")), attune.Deleted)
			x.wantMiss(key)
		}
		if acked < 90 {
			t.Errorf("%d acknowledged, %d not", acked, failed)
		}
		s.ways(fast)
		time.Sleep(10 * time.Second)
		for _, x := range s.nodes {
			for i := range 100 {
				x.wantMiss(fmt.Sprint("lock", i))
			}
		}
	})
}

// After an op of unknown outcome, a client's delete or set is newer than the op's change, which
// only the owner may have for a long time.
func TestAWriteAfterAnUnknownOutcomeWins(t *testing.T) {
	for _, causal := range []bool{false, true} {
		for _, ahead := range []time.Duration{-400 * time.Millisecond, 400 * time.Millisecond} {
			synctest.Test(t, func(t *testing.T) {
				s := openOwners(t, 3, causal, setup{ahead: ahead})
				defer s.close()
				a, own := s.nodes[0], s.nodes[2]
				lock, value := s.keyOf(2), s.keyOf(2)+"x"
				for i := 0; owner.Of(a.owners.Live(), 0, a.key(value).Hash, nil) != own.id; i++ {
					value = fmt.Sprint("x", i)
				}
				s.ways(func(from, to *ownerNode, kind byte) []time.Duration {
					if from == own {
						return nil
					}
					return fast(from, to, kind)
				})
				for _, key := range []string{lock, value} {
					if res := a.one(a.op(attune.Add, key, "old")); res.Status != attune.Failed {
						t.Errorf("%+v", res)
					}
					own.want(key, "old")
				}
				a.wantStatus(a.one(a.op(attune.Delete, lock, "")), attune.NotFound)
				a.wantStatus(a.one(a.op(attune.Set, value, "new")), attune.Stored)
				s.ways(fast)
				time.Sleep(20 * time.Second)
				for _, x := range s.nodes {
					x.wantMiss(lock)
					x.want(value, "new")
				}
				if a.owners.After(a.key(lock).Hash) != 0 || a.owners.After(a.key(value).Hash) != 0 {
					t.Error("keys are in doubt although all is here")
				}
			})
		}
	}
}

// An op may still wait for its dependencies at the owner when the connection breaks. The client's
// next write is newer nevertheless.
func TestAWriteAfterABrokenConnectionWins(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		a, own := s.nodes[0], s.nodes[2]
		key := s.keyOf(2)
		s.ways(func(from, to *ownerNode, kind byte) []time.Duration {
			if from == a && to == own && kind == wire.FrameUpdates {
				return []time.Duration{300 * time.Millisecond}
			}
			return fast(from, to, kind)
		})
		a.set(key, "old")
		s.wg.Go(func() {
			time.Sleep(10 * time.Millisecond)
			a.owners.Down(own.id, cluster.Calls)
		})
		began := time.Now()
		if res := a.one(a.op(attune.Append, key, "er")); !errors.Is(res.Err, owner.ErrUnknown) || time.Since(began) > 20*time.Millisecond {
			t.Errorf("%+v after %v", res, time.Since(began))
		}
		a.wantStatus(a.one(a.op(attune.Delete, key, "")), attune.Deleted)
		s.ways(fast)
		time.Sleep(10 * time.Second)
		if own.owners.Stats().Served == 0 {
			t.Error("the op was not executed: nothing is tested")
		}
		for _, x := range s.nodes {
			x.wantMiss(key)
		}
	})
}

// The owner executes an incr, but the write before it never reaches the controller that asked.
func TestExecutedOpWithMissingCausesIsNotSafeToRetry(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		asker, its := s.nodes[0], s.nodes[2]
		key := s.keyOf(2)
		s.ways(func(from, to *ownerNode, kind byte) []time.Duration {
			if to == asker && kind == wire.FrameUpdates {
				return nil
			}
			return fast(from, to, kind)
		})
		its.set(key, "0")
		// The waits for the owner and for the causes end at the same deadline, so either may give its error.
		for i := range 50 {
			res := asker.one(asker.incr(key, 1))
			if res.Err != nil && failure.OutcomeOf(res.Err.Error()) != failure.Unknown {
				t.Errorf("incr failed with %v", res.Err)
			}
			its.want(key, fmt.Sprint(i+1))
		}
		s.ways(fast)
		time.Sleep(5 * time.Second)
	})
}
