package session

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/enginetest"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/test/attunetest"
)

// TestEveryRequestMayBeAnsweredLater: what the engine is asked, in order, each
// time with the session left alone until it answers, and what the client sees.
func TestEveryRequestMayBeAnsweredLater(t *testing.T) {
	t.Parallel()
	const a = "VALUE a 0 1\r\n1\r\n"
	for _, c := range []struct{ name, in, asked, reply string }{
		{"a read", "get a\r\n", "barrier", a + "END\r\n"},
		{"reads share a barrier", "get a none\r\ngets none\r\nmg a v\r\n", "barrier", a + "END\r\nEND\r\nVA 1\r\n1\r\n"},
		{"a write", "set b 0 0 1\r\nx\r\n", "write set", "STORED\r\n"},
		{"writes stand together", "set b 0 0 1\r\nx\r\nnonsense\r\nincr a 1\r\nmn\r\ndelete none\r\n", "write set incr delete",
			"STORED\r\nERROR\r\n2\r\nMN\r\nNOT_FOUND\r\n"},
		{"a read sees the write before it", "set a 0 0 1\r\nx\r\nget a\r\nset a 0 0 1\r\ny\r\nget a\r\n", "write set, barrier, write set, barrier",
			"STORED\r\nVALUE a 0 1\r\nx\r\nEND\r\nSTORED\r\nVALUE a 0 1\r\ny\r\nEND\r\n"},
		{"a touch in a read", "gat 0 a none\r\n", "write get get", a + "END\r\n"},
		{"a lease", "mg new N30 v t\r\nmg a v\r\n", "barrier, write get, barrier", "VA 0 t30 W\r\n\r\nVA 1\r\n1\r\n"},
		{"no lease", "mg a N30 v h\r\n", "barrier", "VA 1 h0\r\n1\r\n"},
		{"a flush", "get a\r\nflush_all\r\nget a\r\n", "barrier, write flush, barrier", a + "END\r\nOK\r\nEND\r\n"},
		{"writes around a flush", "set b 0 0 1\r\nx\r\nflush_all\r\nadd a 0 0 1\r\n1\r\n", "write set, write flush, write add",
			"STORED\r\nOK\r\nSTORED\r\n"},
		{"lost bytes", "get lost a\r\n", "barrier, repair", a + "END\r\n"},
		{"lost bytes and a lease", "mg lost v N30\r\nmg a v\r\n", "barrier, repair, write get, barrier", "VA 0 W\r\n\r\nVA 1\r\n1\r\n"},
		{"nothing to ask", "mn\r\nversion\r\n", "", "MN\r\nVERSION " + config.MemcachedVersion + "\r\n"},
	} {
		t.Run(c.name, func(t *testing.T) {
			cfg := testConfig()
			engine := enginetest.Hold(&cfg)
			b := newBench(t, cfg)
			answered := 0
			b.s.exec.Call.Done = func() { answered++ }
			var asked []string
			b.answer = func() {
				h := <-engine.Asked
				engine.Quiet(t)
				what := h.Kind
				for i := range h.Call.Ops {
					if h.Kind == "write" {
						what += " " + verbs[h.Call.Ops[i].Verb]
					}
				}
				asked = append(asked, what)
				if limit := time.Until(h.Call.Deadline); limit <= 0 || limit > cfg.OpTimeout {
					t.Errorf("%s: the deadline is in %v", what, limit)
				}
				seen := h.Call.Session.Seen
				before := answered
				h.Answer()
				if answered != before+1 || b.s.exec.Call.Session.Seen != seen+1 {
					t.Errorf("%s: answered %d times, session %d after %d", what, answered-before, b.s.exec.Call.Session.Seen, seen)
				}
			}
			b.feed("set a 0 0 1\r\n1\r\nset lost 0 0 4\r\ngone\r\n")
			sh := b.shared.gate.Table().Root
			key := attune.Key{Text: []byte("lost")}
			b.shared.gate.Table().Route(&key)
			if err := sh.Backend.Delete(t.Context(), key); err != nil {
				t.Fatal(err)
			}
			asked = nil
			began := time.Now()
			b.feed(c.in)
			if got := strings.Join(asked, ", "); got != c.asked {
				t.Errorf("the engine was asked: %s\nwant: %s", got, c.asked)
			}
			// A TTL is shorter by as long as the commands took.
			if time.Since(began) > time.Second/2 {
				b.out = regexp.MustCompile(` t[12]?\d `).ReplaceAll(b.out, []byte(" t30 "))
			}
			if string(b.out) != c.reply {
				t.Errorf("%q\nwant %q", b.out, c.reply)
			}
			if !b.s.Idle() || b.s.work != nil || b.s.exec.Call.Ops != nil || b.s.exec.Call.Res != nil {
				t.Error("holds on to something")
			}
		})
	}
}

// TestWaitingDoesNotAllocate: asking and being answered later costs nothing per
// request.
func TestWaitingDoesNotAllocate(t *testing.T) {
	if attunetest.RaceDetector {
		t.Skip("the race detector makes pools drop things")
	}
	cfg := testConfig()
	cfg.Hooks.Wrap = func(e consistency.Engine) consistency.Engine { return &enginetest.Prompt{Engine: e} }
	b := newBench(t, cfg)
	done := 0
	b.s.exec.Call.Done = func() { done++ }
	b.answer = func() {}
	in := "set k 0 0 1\r\n1\r\nget k\r\nset n 0 0 1\r\n1\r\nincr n 1\r\nget k n\r\n"
	b.feed(in)
	if n := testing.AllocsPerRun(2000, func() { b.feed(in) }); n >= 0.5 || done == 0 {
		t.Errorf("%v allocations per pipeline, %d answers", n, done)
	}
}

// A read of a hot value allocates nothing, from parsing to the reply; and one in a
// pipeline with values that must be fetched waits for these alone.
func TestHotReadDoesNotAllocate(t *testing.T) {
	if attunetest.RaceDetector {
		t.Skip("the race detector makes pools drop things")
	}
	cfg := testConfig()
	cfg.Backend, cfg.HotCache = "memcached://"+attunetest.StartMemcached(t).Addr+"?timeout=1m", 1<<20
	cold := strings.Repeat("2", 30_000) // too large to be hot
	b := newBench(t, cfg)
	done := make(chan struct{}, 1)
	b.s.exec.Call.Done = func() { done <- struct{}{} }
	fetched := 0
	b.answer = func() { fetched++; <-done }
	b.feed(fmt.Sprintf("set k 0 0 1\r\n1\r\nset cold 0 0 %d\r\n%s\r\n", len(cold), cold))
	for range 3 {
		b.feed("get k\r\n")
	}
	fetched = 0
	if n := testing.AllocsPerRun(2000, func() { b.feed("get k\r\n") }); n >= 0.5 || fetched > 0 {
		t.Errorf("%v allocations per read, %d times something was fetched", n, fetched)
	}
	b.feed("get k cold nothing k\r\n")
	want := fmt.Sprintf("VALUE k 0 1\r\n1\r\nVALUE cold 0 %d\r\n%s\r\nVALUE k 0 1\r\n1\r\nEND\r\n", len(cold), cold)
	if string(b.out) != want || fetched != 1 {
		t.Errorf("%.60q... after %d fetches, want %.60q... after 1", b.out, fetched, want)
	}
}

// TestClockIsReadBehindTheBarrierAtOnce: the same if it was answered at once.
func TestClockIsReadBehindTheBarrierAtOnce(t *testing.T) {
	t.Parallel()
	var engine *leaping
	cfg := testConfig()
	cfg.Hooks.Wrap = func(e consistency.Engine) consistency.Engine {
		engine = &leaping{Engine: e}
		return engine
	}
	b := newBench(t, cfg)
	b.feed("set k 0 100 1\r\nx\r\n")
	engine.leap = 40_000
	for _, want := range []string{"VALUE k 0 1\r\nx\r\nEND\r\n", "VALUE k 0 1\r\nx\r\nEND\r\n", "END\r\n"} {
		b.feed("get k\r\n")
		if string(b.out) != want {
			t.Errorf("%q, want %q", b.out, want)
		}
	}
}

// leaping is an engine whose barriers move its clock, by leap milliseconds.
type leaping struct {
	consistency.Engine
	leap, skew int64
}

func (e *leaping) Barrier(c *attune.Call) bool {
	e.skew += e.leap
	return e.Engine.Barrier(c)
}

func (e *leaping) Now() int64 { return e.Engine.Now() + e.skew }

var verbs = map[attune.Verb]string{
	attune.Get: "get", attune.Set: "set", attune.Add: "add", attune.Delete: "delete", attune.Incr: "incr", attune.Flush: "flush",
}

// A write that the gate has held for longer than op-timeout is not executed.
func TestHeldCommandsTimeOut(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	for held, reply := range map[time.Duration]string{
		cfg.OpTimeout:     "HD\r\nHD\r\n",
		cfg.OpTimeout + 1: "SERVER_ERROR " + failure.Cutover.Error() + "\r\nEN\r\n",
	} {
		b := newBench(t, cfg)
		b.s.dispatch.cluster, b.s.exec.Call.Done = new(cluster.Cluster), func() {}
		b.shared.gate.Set(route.GateHolding, nil)
		b.answer = func() {
			b.now = b.now.Add(held)
			b.shared.gate.Set(route.GateOpen, nil)
		}
		b.feed("ms k 1\r\n1\r\n")
		got := string(b.out)
		b.feed("mg k\r\n")
		if got+string(b.out) != reply {
			t.Errorf("held for %v: %q, then %q; want %q", held, got, b.out, reply)
		}
	}
}
