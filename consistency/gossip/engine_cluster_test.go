package gossip

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

func TestThreeSpread(t *testing.T) {
	bothSites(t, nil, func(t *testing.T, g *sites) {
		for i, s := range g.list {
			s.must(attune.Stored, s.op(attune.Set, "k", strconv.Itoa(i)))
			g.all("k", strconv.Itoa(i))
		}
		g.list[1].must(attune.Deleted, g.list[1].op(attune.Delete, "k", ""))
		g.all("k", "")
		// Each controller sees the write made through the previous one.
		g.list[0].must(attune.Stored, g.list[0].op(attune.Set, "n", "10"))
		for i, s := range []*site{g.list[0], g.list[1], g.list[2], g.list[0]} {
			soon(t, func() error { return s.has("n", strconv.Itoa(10+i)) })
			if res := s.do(s.op(attune.Incr, "n", ""))[0]; res.Status != attune.Counted || res.Number != uint64(11+i) {
				t.Errorf("incr %d: %+v", i, res)
			}
		}
		m := g.list[2]
		res := m.do(m.op(attune.Append, "n", "0"), m.op(attune.Add, "n", "x"), m.op(attune.Touch, "absent", ""), m.op(attune.Add, "new", "y"), m.op(attune.Delete, "n", ""))
		for i, want := range []attune.Status{attune.Stored, attune.NotStored, attune.NotFound, attune.Stored, attune.Deleted} {
			if res[i].Status != want {
				t.Errorf("op %d: %+v, want status %d", i, res[i], want)
			}
		}
		g.all("new", "y")
		g.all("n", "")
		big := strings.Repeat("v", 3<<20)
		m.must(attune.Stored, m.op(attune.Set, "big", big))
		g.all("big", big)

		// Flushes reach all controllers.
		m.must(attune.Flushed, attune.Op{Verb: attune.Flush})
		m.must(attune.Stored, m.op(attune.Set, "after", "1"))
		g.all("after", "1")
		g.all("new", "")
		g.equal()
	})
}

// TestVolatileSiteReturns: it restarts empty, with a new id, and receives the data.
func TestVolatileSiteReturns(t *testing.T) {
	bothSites(t, nil, func(t *testing.T, g *sites) {
		a := g.list[0]
		for i := range 500 {
			a.must(attune.Stored, a.op(attune.Set, fmt.Sprint("k", i), fmt.Sprint("v", i)))
		}
		g.equal()
		for i, s := range g.list[:2] {
			id := s.ident.ID
			if i == 1 {
				s.kill()
			} else {
				s.close()
			}
			other := g.list[(i+1)%3]
			other.must(attune.Stored, other.op(attune.Set, "while away", s.o.Node))
			g.start(s)
			if s.ident.ID == id {
				t.Error("it is the same origin, without its memory")
			}
			// It is ready, so it has the earlier writes.
			for key, value := range map[string]string{"k77": "v77", "while away": s.o.Node} {
				if err := s.has(key, value); err != nil {
					t.Error(err)
				}
			}
			s.must(attune.Stored, s.op(attune.Set, "back", s.o.Node))
			g.all("back", s.o.Node)
		}
		g.equal()
	})
}

// TestDurableSitesReturn: with a data-dir each keeps its id, whether it was stopped or killed,
// alone or all together.
func TestDurableSitesReturn(t *testing.T) {
	bothSites(t, durable, func(t *testing.T, g *sites) {
		a, b, c := g.list[0], g.list[1], g.list[2]
		for i := range 100 {
			a.must(attune.Stored, a.op(attune.Set, fmt.Sprint("k", i), fmt.Sprint("v", i)))
		}
		g.all("k99", "v99")
		b.must(attune.Deleted, b.op(attune.Delete, "k0", ""))
		id := b.ident.ID
		b.kill()
		a.must(attune.Stored, a.op(attune.Set, "while away", "1"))
		g.start(b)
		if b.ident.ID != id {
			t.Error("it lost its identity")
		}
		if err := errors.Join(b.has("while away", "1"), b.has("k77", "v77"), b.has("k0", "")); err != nil {
			t.Error(err)
		}
		g.equal()
		c.must(attune.Stored, c.op(attune.Set, "last", "1"))
		var wait sync.WaitGroup
		for _, s := range g.list {
			if s.o.Causal { // something of each
				wait.Go(s.kill)
			} else {
				wait.Go(s.close)
			}
		}
		wait.Wait()
		g.start(g.list...)
		g.all("last", "1")
		g.all("k99", "v99")
		g.all("k0", "")
		g.equal()
	})
}

// TestAcksWhenClosed: waiting writes get a response when the engine closes, and so do later ones.
func TestAcksWhenClosed(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := openSites(t, 3, func(s *site) { s.o.WriteAcks = 3 })
		a := g.list[0]
		for _, s := range g.list[1:] {
			s.kill()
		}
		failed := make(chan attune.Result)
		go func() { failed <- a.try(time.Minute, a.op(attune.Set, "k", "v"))[0] }()
		soon(t, func() error {
			if a.Status().Waiting == 0 {
				return errors.New("no write waits")
			}
			return nil
		})
		a.close()
		for range 2 {
			if res := <-failed; res.Status != attune.Failed || !errors.Is(res.Err, core.ErrClosed) {
				t.Errorf("%+v", res)
			}
			go func() { failed <- a.try(time.Minute, a.op(attune.Set, "k", "v"))[0] }()
		}
		<-failed
	})
}

// TestSitesLoseBytes: read repair restores values that one backend has lost; those that all have
// lost are evicted everywhere.
func TestSitesLoseBytes(t *testing.T) {
	for name, store := range map[string]func() kvadapter.Backend{
		"embedded": nil,
		"remote":   func() kvadapter.Backend { r := newRemote(); r.delay = 100 * time.Microsecond; return r },
	} {
		t.Run(name, func(t *testing.T) {
			bothSites(t, func(s *site) { s.store = store }, func(t *testing.T, g *sites) {
				lose := func(key string, list ...*site) {
					for _, s := range list {
						if err := s.backend.Delete(context.Background(), s.key(key)); err != nil {
							t.Fatal(err)
						}
					}
				}
				stored := func(key, value string) { // in the backends, too
					for _, s := range g.list {
						soon(t, func() error {
							rec, err := s.backend.Get(context.Background(), s.key(key), nil)
							if err != nil || string(rec.Value) != value {
								return fmt.Errorf("%s: %s=%q %v", s.o.Node, key, rec.Value, err)
							}
							return nil
						})
					}
				}
				for i, s := range g.list {
					s.must(attune.Stored, s.op(attune.Set, "k", "v"), s.op(attune.Set, "n", "7"))
					stored("k", "v")
					stored("n", "7")
					lose("k", s)
					if err := s.has("k", "v"); err != nil {
						t.Error(i, err)
					}
					stored("k", "v") // the fetched value is stored
					lose("n", s)
					if res := s.do(s.op(attune.Incr, "n", ""))[0]; res.Number != 8 {
						t.Errorf("incr of lost bytes: %+v", res)
					}
					stored("n", "8")
				}
				lose("k", g.list...)
				lose("n", g.list...)
				if err := g.list[1].has("k", ""); err != nil {
					t.Error(err)
				}
				if res := g.list[2].do(g.list[2].op(attune.Incr, "n", ""))[0]; res.Status != attune.NotFound {
					t.Errorf("incr of bytes that no controller has: %+v", res)
				}
				g.all("k", "")
				g.all("n", "")

				// Items written by a clock that was ahead look recent for an hour.
				a := g.list[0]
				if _, err := a.cluster.Cluster().Inject(cluster.Fault{Kind: cluster.FaultClock, Offset: time.Hour}, cluster.MaxFault); err != nil {
					t.Fatal(err)
				}
				a.must(attune.Stored, a.op(attune.Set, "f", "v"))
				a.cluster.Cluster().ClearFaults()
				stored("f", "v")
				lose("f", g.list...)
				g.all("f", "")
				g.equal()
			})
		})
	}
}

// Old bytes in a backend, from an image or the other side of a partition, have another stamp and
// are not used. Read repair fetches the current ones from a peer, and stores them in that backend.
func TestOldBytes(t *testing.T) {
	store := func() kvadapter.Backend { return newRemote() }
	bothSites(t, func(s *site) { s.store = store }, func(t *testing.T, g *sites) {
		a, b := g.list[0], g.list[1]
		stored := func(value string) (rec kvadapter.Record) {
			soon(t, func() (err error) {
				rec, err = b.backend.Get(context.Background(), b.key("k"), nil)
				if err == nil && string(rec.Value) != value {
					err = fmt.Errorf("%q in the backend, want %q", rec.Value, value)
				}
				return err
			})
			return rec
		}
		a.must(attune.Stored, a.op(attune.Set, "k", "old"))
		old := stored("old")
		a.must(attune.Stored, a.op(attune.Set, "k", "new"))
		stored("new")
		if err := b.backend.Put(context.Background(), b.key("k"), old); err != nil {
			t.Fatal(err)
		}
		if err := b.has("k", "new"); err != nil {
			t.Error(err)
		}
		stored("new")
		g.equal()
	})
}

// TestSkewedClock: a controller whose clock is an hour ahead reports that, serves no clients,
// and changes nothing; its peers continue. A clock that is an hour behind is corrected, and its
// controller serves.
func TestSkewedClock(t *testing.T) {
	for name, skew := range map[string]time.Duration{"ahead": time.Hour, "behind": -time.Hour} {
		simnet.Run(t, name, func(t *testing.T) {
			g := openSites(t, 3, func(s *site) {
				if s.o.Node == "n3" { // n1 founds
					s.skew = skew
				}
			})
			a, off := g.list[0], g.list[2]
			if skew < 0 {
				soon(t, func() error {
					if late := a.Now() - off.Now(); late > 1000 {
						return fmt.Errorf("%d ms behind", late)
					}
					return off.Health()
				})
				off.must(attune.Stored, off.op(attune.Set, "k", "v"))
				soon(t, func() error { return a.has("k", "v") })
				return
			}
			soon(t, func() error {
				if err := off.Health(); !errors.Is(err, core.ErrSkewed) {
					return fmt.Errorf("health: %v", err)
				}
				return nil
			})
			a.must(attune.Stored, a.op(attune.Set, "k", "v"))
			for _, op := range []attune.Op{off.op(attune.Set, "k", "w"), off.op(attune.Incr, "n", ""), {Verb: attune.Flush}} {
				var res [1]attune.Result
				off.run(context.Background(), []attune.Op{op}, res[:])
				if res[0].Status != attune.Failed || !errors.Is(res[0].Err, core.ErrSkewed) {
					t.Errorf("%v: %+v", op.Verb, res[0])
				}
			}
			for _, s := range g.list[:2] {
				soon(t, func() error { return s.has("k", "v") })
				if err := s.Health(); err != nil {
					t.Error(s.o.Node, err)
				}
				s.must(attune.Stored, s.op(attune.Set, "k", "v"))
			}
		})
	}
}

// TestAJournalThatFails: no further change is acknowledged or reported, and the process stops.
func TestAJournalThatFails(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := openSites(t, 3, durable)
		a := g.list[0]
		a.must(attune.Stored, a.op(attune.Set, "k", "v"))
		g.all("k", "v")
		// As after an error of the disk, of which there is no way to be sure here.
		if err := a.journal.Close(); err != nil {
			t.Fatal(err)
		}
		res := a.try(500*time.Millisecond, a.op(attune.Set, "k", "w"), a.op(attune.Set, "l", "w"))
		for _, r := range res {
			if r.Status != attune.Failed || r.Err == nil || !strings.Contains(r.Err.Error(), "data directory") {
				t.Errorf("%+v", r)
			}
		}
		select {
		case err := <-a.Fatal():
			t.Log(err)
		case <-time.After(attunetest.Patience):
			t.Error("it did not stop")
		}
		for _, s := range g.list[1:] {
			if err := errors.Join(s.has("k", "v"), s.has("l", "")); err != nil {
				t.Error(err)
			}
		}
		a.open = false
		if err := a.Engine.Close(); err == nil {
			t.Error("closed as if all had been written")
		}
		a.backend.Close()
		if _, err := os.Stat(a.o.DataDir); err != nil {
			t.Error(err)
		}
	})
}
