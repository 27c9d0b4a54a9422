package gossip

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/test/simnet"
)

// TestLostBytesOfWhichAPeerIsNotSure: while the only other backend that may have them is
// unreachable, a read is a miss if the local backend is a cache, and fails otherwise. A
// read-modify-write fails at its deadline, not later. Nothing is evicted, and the bytes return with
// that backend.
func TestLostBytesOfWhichAPeerIsNotSure(t *testing.T) {
	for name, forgets := range map[string]bool{"cache": true, "memory": false} {
		simnet.Run(t, name, func(t *testing.T) {
			lostBytesOfWhichAPeerIsNotSure(t, forgets)
		})
	}
}

func lostBytesOfWhichAPeerIsNotSure(t *testing.T, forgets bool) {
	timeout := errors.New("its time is up")
	first := true
	g := openSites(t, 2, func(s *site) {
		if !first || forgets {
			s.store = func() kvadapter.Backend { return newRemote() }
		}
		s.o.Timeout, first = timeout, false
	})
	a, b := g.list[0], g.list[1]
	a.must(attune.Stored, a.op(attune.Set, "k", "v"))
	b.keeps("k", "v")
	a.loses("k")
	fail := func(err error) {
		f := b.backend.(*remote)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.err = err
	}
	fail(kvadapter.ErrUnavailable)
	find := func(deadline time.Time) (attune.Item, error) {
		t.Helper()
		lost, err := a.replica.Get(context.Background(), a.key("k"), nil, false)
		if !errors.Is(err, replica.ErrMissing) {
			t.Fatalf("the bytes are not lost: %+v, %v", lost, err)
		}
		done := make(chan struct{})
		c := &attune.Call{Ctx: context.Background(), Deadline: deadline, Res: make([]attune.Result, 1), Done: func() { close(done) }}
		if !a.ReadRepair(c, a.key("k"), lost) {
			<-done
		}
		return c.Res[0].Item, c.Err
	}
	if it, err := find(time.Now()); !errors.Is(err, timeout) {
		t.Errorf("found %+v, %v at the deadline", it, err)
	}
	if it, err := find(time.Time{}); it.Live(a.Now()) || (forgets && err != nil) || (!forgets && !errors.Is(err, repair.ErrSilent)) {
		t.Errorf("found %+v, %v although no controller is sure", it, err)
	}
	// The owner of the key is either the requesting controller, or the one whose backend does not
	// respond.
	if res := a.do(a.op(attune.Append, "k", "w"))[0]; res.Status != attune.Failed {
		t.Errorf("appended: %+v", res)
	}
	fail(nil)
	if it, err := find(time.Time{}); err != nil || string(it.Value) != "v" {
		t.Errorf("found %+v, %v when the backend was back", it, err)
	}
}

// TestLostBytesThatWereOverwritten: the peer has replaced them with a newer version, which is in
// transit. That is neither a miss nor an error of the local backend.
func TestLostBytesThatWereOverwritten(t *testing.T) {
	for how, down := range map[string]error{"lost": nil, "out of reach": kvadapter.ErrUnavailable} {
		simnet.Run(t, how, func(t *testing.T) {
			g := openSites(t, 2, func(s *site) {
				s.store = func() kvadapter.Backend { return newRemote() }
			})
			a, b := g.list[0], g.list[1]
			a.must(attune.Stored, a.op(attune.Set, "k", "v"))
			b.keeps("k", "v")
			a.loses("k")
			lost, err := a.replica.Get(context.Background(), a.key("k"), nil, false)
			if !errors.Is(err, replica.ErrMissing) {
				t.Fatalf("the bytes are not lost: %+v, %v", lost, err)
			}
			f := a.backend.(*remote)
			f.mu.Lock()
			f.err = down
			f.mu.Unlock()
			newer := attune.Change{Key: a.key("k"), Prior: attune.AnyVersion, Item: attune.Item{Value: []byte("w"), Size: 1}}
			newer.Stamp(lost.Version + 1)
			apply := func(s *site) {
				ch := newer
				if ok, err := s.replica.Apply(&ch); !ok || err != nil {
					t.Errorf("not applied: %v", err)
				}
			}
			apply(b)
			time.AfterFunc(50*time.Millisecond, func() { apply(a) })
			done := make(chan struct{})
			c := &attune.Call{Ctx: context.Background(), Res: make([]attune.Result, 1), Done: func() { close(done) }}
			if !a.ReadRepair(c, a.key("k"), lost) {
				<-done
			}
			if it := c.Res[0].Item; c.Err != nil || string(it.Value) != "w" {
				t.Errorf("found %q, %v", it.Value, c.Err)
			}
		})
	}
}

// missing reads a value that a site has lost: a miss, at once or not.
func (s *site) missing(keys ...string) {
	s.t.Helper()
	for _, key := range keys {
		lost, _ := s.replica.Get(context.Background(), s.key(key), nil, false)
		done := make(chan struct{})
		c := &attune.Call{Ctx: context.Background(), Res: make([]attune.Result, 1), Done: func() { close(done) }}
		if !s.ReadRepair(c, s.key(key), lost) {
			<-done
		}
		if it := c.Res[0].Item; c.Err != nil || it.Live(s.Now()) {
			s.t.Errorf("%s at %s reads %+v, %v, want a miss", key, s.o.Node, it, c.Err)
		}
	}
}

// TestPartitionedMemberEvictsNothing: its backend was emptied, and the peers with the values are
// unreachable, or unknown, as after a restart. It continues without them, and once it reaches them,
// all values are back that were not overwritten.
func TestPartitionedMemberEvictsNothing(t *testing.T) {
	bothSites(t, func(s *site) {
		r := newRemote()
		s.store = func() kvadapter.Backend { return r } // outlives the process
		durable(s)
	}, func(t *testing.T, g *sites) {
		a, b, c := g.list[0], g.list[1], g.list[2]
		for _, key := range []string{"k", "n", "l", "m"} {
			a.must(attune.Stored, a.op(attune.Set, key, "7"))
			c.keeps(key, "7")
		}
		c.cutOff("n1", "n2")
		c.loses("k", "n", "l")
		c.missing("k", "n", "l")
		if res := c.do(c.op(attune.Incr, "n", ""))[0]; res.Status != attune.NotFound {
			t.Errorf("incr of an unavailable value: %+v", res)
		}
		lease := c.op(attune.Get, "l", "")
		lease.Mode = attune.WantValue | attune.Vivify
		if res := c.do(lease)[0]; !res.Absent {
			t.Errorf("a get that creates the item: %+v", res)
		}

		// It restarts, and finds no peer.
		c.close()
		for _, s := range []*site{a, b} {
			soon(t, func() error {
				if n := len(s.others()); n != 1 {
					return fmt.Errorf("%s reaches %d others", s.o.Node, n)
				}
				return nil
			})
		}
		open := c.o.OpenCluster
		c.o.OpenCluster = func(id uint64) (*cluster.Bus, error) {
			own, err := cluster.Open(cluster.Options{
				Name: c.o.Node, ID: id, Kind: "gossip", Expect: 3, Peer: "127.0.0.1:0", Gossip: "127.0.0.1:0", Net: simnet.Loopback(t),
			})
			if err != nil {
				return nil, err
			}
			return own.Bus, nil
		}
		g.start(c)
		c.loses("k", "n", "m")
		c.missing("k", "n", "m")
		c.close()
		c.o.OpenCluster = open
		g.start(c)

		for _, key := range []string{"k", "n", "m"} {
			g.all(key, "7")
		}
		g.all("l", "")
		g.equal()
	})
}

// TestLaggingPeerIsNotSure: it is about to have the only bytes that there are, and reports that,
// however long it takes.
func TestLaggingPeerIsNotSure(t *testing.T) {
	bothSites(t, func(s *site) { s.store = func() kvadapter.Backend { return newRemote() } }, func(t *testing.T, g *sites) {
		a, b, c := g.list[0], g.list[1], g.list[2]
		receives := make(chan struct{})
		for kind := wire.FrameUpdates; kind < wire.FramesEnd; kind++ {
			b.cluster.Handle(kind, func(from uint64, body []byte) {
				<-receives
				b.owners.Step(from, kind, body)
			})
		}
		unlock := sync.OnceFunc(func() { close(receives) })
		defer unlock()
		a.must(attune.Stored, a.op(attune.Set, "k", "v"))
		for _, s := range []*site{a, c} {
			s.keeps("k", "v")
			s.loses("k")
		}
		time.Sleep(600 * time.Millisecond)
		a.missing("k")
		unlock()
		g.all("k", "v")
		g.equal()
	})
}

// The newer version does not arrive in time. A miss would deny a client its own write.
func TestOverwrittenBytesAreNoMiss(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := openSites(t, 2, func(s *site) { s.store = func() kvadapter.Backend { return newRemote() } })
		a, b := g.list[0], g.list[1]
		a.must(attune.Stored, a.op(attune.Set, "k", "v"))
		b.keeps("k", "v")
		a.loses("k")
		own := a.replica.Peek(a.key("k"), false)
		newer := attune.Change{Key: a.key("k"), Prior: attune.AnyVersion, Item: attune.Item{Value: []byte("w"), Size: 1}}
		newer.Stamp(own.Version + 1)
		if ok, err := b.replica.Apply(&newer); !ok || err != nil {
			t.Fatalf("not applied: %v", err)
		}
		if it, err := a.recoverItem(t.Context(), a.key("k"), own, false); !errors.Is(err, failure.CatchingUp) {
			t.Errorf("read %+v, %v", it, err)
		}
		if n := a.Repairs().Evicted; n > 0 {
			t.Errorf("%d items were evicted", n)
		}
	})
}
