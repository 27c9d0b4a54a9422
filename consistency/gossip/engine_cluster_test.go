package gossip

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/kvadapter"
)

func TestThreeSpread(t *testing.T) {
	t.Parallel()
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

		// Flushes reach all controllers, delayed ones too.
		m.must(attune.Flushed, attune.Op{Verb: attune.Flush})
		m.must(attune.Stored, m.op(attune.Set, "after", "1"))
		g.all("after", "1")
		g.all("new", "")
		m.must(attune.Flushed, attune.Op{Verb: attune.Flush, Exptime: 1})
		if err := m.has("after", "1"); err != nil {
			t.Error("flushed too early:", err)
		}
		g.all("after", "")

		// And expiry.
		op := m.op(attune.Set, "short", "v")
		op.Exptime = 1
		m.must(attune.Stored, op)
		g.all("short", "v")
		g.all("short", "")
		g.equal()
	})
}

// TestVolatileSiteReturns: it restarts empty, with a new id, and receives the data.
func TestVolatileSiteReturns(t *testing.T) {
	t.Parallel()
	bothSites(t, nil, func(t *testing.T, g *sites) {
		a := g.list[0]
		for i := range 500 {
			a.must(attune.Stored, a.op(attune.Set, fmt.Sprint("k", i), fmt.Sprint("v", i)))
		}
		g.equal()
		for i, s := range g.list[:2] {
			id := s.core.id
			if i == 1 {
				s.kill()
			} else {
				s.close()
			}
			other := g.list[(i+1)%3]
			other.must(attune.Stored, other.op(attune.Set, "while away", s.o.Node))
			g.start(s)
			if s.core.id == id {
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
	t.Parallel()
	bothSites(t, durable, func(t *testing.T, g *sites) {
		a, b, c := g.list[0], g.list[1], g.list[2]
		for i := range 100 {
			a.must(attune.Stored, a.op(attune.Set, fmt.Sprint("k", i), fmt.Sprint("v", i)))
		}
		g.all("k99", "v99")
		b.must(attune.Deleted, b.op(attune.Delete, "k0", ""))
		id := b.core.id
		b.kill()
		a.must(attune.Stored, a.op(attune.Set, "while away", "1"))
		g.start(b)
		if b.core.id != id {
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

// TestWriteAcks: with enough members each write waits for them; with too few it fails at its
// deadline, with the reason.
func TestWriteAcks(t *testing.T) {
	t.Parallel()
	together(map[string]int{"two": 2, "all": All}, func(name string, want int) {
		t.Run(name, func(t *testing.T) {
			g := openSites(t, 3, func(s *site) { s.o.WriteAcks = want })
			a := g.list[0]
			for i := range 20 {
				a.must(attune.Stored, a.op(attune.Set, "k", fmt.Sprint(i)))
				got := 0
				for _, s := range g.list {
					if s.has("k", fmt.Sprint(i)) == nil {
						got++
					}
				}
				if got < min(want, 3) {
					t.Errorf("acknowledged, and %d have it", got)
				}
			}
			g.list[1].kill()
			res := a.try(400*time.Millisecond, a.op(attune.Set, "l", "v"))[0]
			if want == 2 {
				if res.Status != attune.Stored {
					t.Errorf("with two of three: %+v", res)
				}
				g.list[2].kill()
				res = a.try(400*time.Millisecond, a.op(attune.Set, "l", "v"))[0]
			}
			if res.Status != attune.Failed || res.Err == nil || !strings.Contains(res.Err.Error(), "write-acks") {
				t.Errorf("with too few: %+v", res)
			}
			if err := a.has("l", "v"); err != nil {
				t.Error("the write was reported as applied:", err)
			}
			if st := a.Status(); st.Waiting != 0 {
				t.Errorf("%d wait still", st.Waiting)
			}
		})
	})
}

// TestAcksWhenClosed: waiting writes get a response when the engine closes, and so do later ones.
func TestAcksWhenClosed(t *testing.T) {
	t.Parallel()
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
		if res := <-failed; res.Status != attune.Failed {
			t.Errorf("%+v", res)
		}
		go func() { failed <- a.try(time.Minute, a.op(attune.Set, "k", "v"))[0] }()
	}
	<-failed
}

// TestSitesUnderPressure: evictions converge, also on a controller without clients, or that has
// less memory than its peers.
func TestSitesUnderPressure(t *testing.T) {
	t.Parallel()
	const limit = 6 << 20
	bothSites(t, func(s *site) {
		if s.limit = limit; s.o.Node == "n3" {
			s.limit = limit * 3 / 4
		}
	}, func(t *testing.T, g *sites) {
		value := strings.Repeat("v", 2000)
		var wait sync.WaitGroup
		for w, s := range g.list[:2] {
			wait.Go(func() {
				for i := range 150 {
					var ops []attune.Op
					for j := range 20 {
						ops = append(ops, s.op(attune.Set, fmt.Sprint("k", w, " ", i, " ", j), value))
					}
					s.must(attune.Stored, ops...)
				}
			})
		}
		wait.Wait()
		g.equal()
		for _, s := range g.list {
			soon(t, func() error {
				if used := s.replica.Stats().UsedBytes; used > s.limit {
					return fmt.Errorf("%s: %d bytes used of %d", s.o.Node, used, s.limit)
				}
				return nil
			})
			if n := s.replica.Len(); n < 500 {
				t.Errorf("%s: %d items are left", s.o.Node, n)
			}
		}
		g.equal()
	})
}

// TestSitesLoseBytes: read repair restores values that one backend has lost; those that all have
// lost are evicted everywhere.
func TestSitesLoseBytes(t *testing.T) {
	t.Parallel()
	together(map[string]func() kvadapter.Backend{
		"embedded": nil,
		"remote":   func() kvadapter.Backend { r := newRemote(); r.delay = 100 * time.Microsecond; return r },
	}, func(name string, store func() kvadapter.Backend) {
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
	})
}

// TestBackpressureOfPeers: one slow backend applies backpressure on all controllers,
// which leaves room for the clients of its own controller.
func TestBackpressureOfPeers(t *testing.T) {
	t.Parallel()
	store := func() kvadapter.Backend { return newRemote() }
	bothSites(t, func(s *site) { s.store = store }, func(t *testing.T, g *sites) {
		a, b, c := g.list[0], g.list[1], g.list[2]
		backpressure := func(want bool) {
			t.Helper()
			soon(t, func() error {
				for _, s := range g.list {
					if s != b && s.open && s.core.backpressure.Load() != want {
						return fmt.Errorf("%s: backpressure: %t", s.o.Node, !want)
					}
				}
				return nil
			})
		}
		r := b.backend.(*remote)
		r.mu.Lock() // it takes nothing
		takes := sync.OnceFunc(r.mu.Unlock)
		defer takes()
		value := string(make([]byte, 64<<10))
		for i := range 300 { // 16 MiB are 256 of them
			a.must(attune.Stored, a.op(attune.Set, fmt.Sprint("k", i), value))
		}
		backpressure(true)
		began, trace, done := time.Now(), attune.NewTrace("set", nil), make(chan struct{})
		call := &attune.Call{Ctx: t.Context(), Ops: []attune.Op{c.op(attune.Set, "c", "v")}, Res: make([]attune.Result, 1), Trace: trace}
		call.Done = func() { close(done) }
		if !c.Write(call) {
			<-done
		}
		if took := time.Since(began); took < 20*time.Millisecond || call.Res[0].Status != attune.Stored {
			t.Errorf("a write took %v while a backend was behind: %+v", took, call.Res[0])
		}
		if !slices.ContainsFunc(trace.Steps(), func(s attune.Step) bool { return s.Phase == "store room" }) {
			t.Errorf("the trace of a write that waited: %+v", trace.Steps())
		}
		b.must(attune.Stored, b.op(attune.Set, "b", "v"))
		takes()
		backpressure(false)
		g.all("b", "v")
		g.equal()
	})
}

// Old bytes in a backend, from an image or the other side of a partition, have another stamp and
// are not used. Read repair fetches the current ones from a peer, and stores them in that backend.
func TestRow17OldBytes(t *testing.T) {
	t.Parallel()
	store := func() kvadapter.Backend { return newRemote() }
	bothSites(t, func(s *site) { s.store = store }, func(t *testing.T, g *sites) {
		a, b := g.list[0], g.list[1]
		stored := func(value string) (rec kvadapter.Record) {
			soon(t, func() (err error) {
				if rec, err = b.backend.Get(context.Background(), b.key("k"), nil); err == nil && string(rec.Value) != value {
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

// TestRow13SkewedClock: a controller whose clock is an hour ahead reports that, serves no clients,
// and changes nothing; its peers continue. A clock that is an hour behind is corrected, and its
// controller serves.
func TestRow13SkewedClock(t *testing.T) {
	t.Parallel()
	together(map[string]time.Duration{"ahead": time.Hour, "behind": -time.Hour}, func(name string, skew time.Duration) {
		t.Run(name, func(t *testing.T) {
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
				if err := off.Health(); !errors.Is(err, errSkewed) {
					return fmt.Errorf("health: %v", err)
				}
				return nil
			})
			a.must(attune.Stored, a.op(attune.Set, "k", "v"))
			for _, op := range []attune.Op{off.op(attune.Set, "k", "w"), off.op(attune.Incr, "n", ""), {Verb: attune.Flush}} {
				var res [1]attune.Result
				off.run(context.Background(), []attune.Op{op}, res[:])
				if res[0].Status != attune.Failed || !errors.Is(res[0].Err, errSkewed) {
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
	})
}
