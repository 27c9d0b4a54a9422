package forward_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/forward"
	"github.com/attunekv/attune/internal/resource/budget"
)

// A request frame, byte by byte: controllers of different releases exchange them.
func TestEncoding(t *testing.T) {
	text := func(s string) func([]byte) []byte { return func(buf []byte) []byte { return append(buf, s...) } }
	s := forward.NewSender[string](0)
	for s.Next() < 6 {
	}
	span := attune.SpanContext{Trace: [16]byte{1}, Span: [8]byte{2}}
	frame, number := s.Append(nil, 0x0102, 4, 1500*time.Millisecond, span, text("body"))
	want := slices.Concat(
		make([]byte, 8), []byte{6, 0, 0, 0, 0, 8, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0},
		[]byte{7, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 24, 0, 0, 0, 1}, make([]byte, 15), []byte{2}, make([]byte, 7),
		[]byte{8, 0, 0, 0, 0, 0, 0, 0, 4, 0xdc, 5, 0, 0, 4, 0, 0, 0}, []byte("body"))
	if !slices.Equal(frame, want) || number != 8 {
		t.Errorf("a frame of requests is\n%v, want\n%v", frame, want)
	}
	frame = forward.AppendAnswer(nil, 8, 3, 9, text("ok"))
	if want := append([]byte{8, 0, 0, 0, 0, 0, 0, 0, 3, 9, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0}, "ok"...); !slices.Equal(frame, want) {
		t.Errorf("a frame of answers is %v, want %v", frame, want)
	}
}

// controllers are a sender, with id 1, a receiver, with id 2, and what the latter has executed.
type controllers struct {
	forward.Sender[string]
	forward.Receiver
	now  time.Duration
	done []string
	span attune.SpanContext // of the last request
}

func newControllers(process uint64) *controllers {
	return &controllers{Sender: forward.NewSender[string](process)}
}

// request sends requests that have a second, in one frame.
func (c *controllers) request(names ...string) (frame []byte) {
	for _, name := range names {
		var n uint64
		frame, n = c.Append(frame, c.now.Milliseconds(), 0, time.Second, attune.SpanContext{}, func(buf []byte) []byte { return append(buf, name...) })
		c.Sent(2, n, 5, name, c.now)
	}
	return frame
}

const (
	executed byte = iota
	rejected
)

// receive executes requests, and returns the answers.
func (c *controllers) receive(frame []byte) (answers []byte) {
	for r := range c.Requests(1, frame, c.now.Milliseconds()) {
		outcome := executed
		if r.Rejected {
			outcome = rejected
		} else {
			c.done, c.span = append(c.done, string(r.Body)), r.Span
		}
		answers = forward.AppendAnswer(answers, r.Number, outcome, 0, func(buf []byte) []byte { return append(buf, r.Body...) })
	}
	c.Answered(1, answers, true, c.now)
	return answers
}

// outcomes are those of the requests that a frame answers.
func (c *controllers) outcomes(from uint64, frame []byte) (executed, rejected []string) {
	for name, a := range c.Answers(from, frame) {
		if a.Outcome == 0 {
			executed = append(executed, name)
		} else {
			rejected = append(rejected, name)
		}
	}
	return executed, rejected
}

func want(t *testing.T, what string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: %q, want %q", what, got, want)
	}
}

// A request is executed once, however often it arrives, and not after a later one.
func TestDuplicates(t *testing.T) {
	c := newControllers(1)
	a, b, d := c.request("a"), c.request("b", "c"), c.request("d")
	first := c.receive(b)
	c.receive(b)
	want(t, "executed", c.done, "b", "c")
	done, again := c.outcomes(2, c.receive(a))
	want(t, "answered with overtaken", done)
	want(t, "overtaken", again, "a")
	c.receive(a)
	c.receive(d)
	want(t, "executed", c.done, "b", "c", "d")

	done, _ = c.outcomes(3, first)
	want(t, "answered by another controller", done)
	done, _ = c.outcomes(2, first)
	want(t, "answered", done, "b", "c")
	done, _ = c.outcomes(2, first)
	want(t, "answered twice", done)

	// The next process of this controller has the same id.
	next := newControllers(2)
	c.receive(next.request("e"))
	want(t, "executed", c.done, "b", "c", "d", "e")
	for n := range len(b) {
		c.receive(b[:n]) // a damaged frame
	}
	want(t, "executed", c.done, "b", "c", "d", "e")
}

// Numbers are remembered for a while behind the newest, and older ones count as duplicates.
func TestTake(t *testing.T) {
	const window = 1 << 10
	rng := rand.New(rand.NewPCG(1, 2))
	var r forward.Receiver
	received, newest := make(map[uint64]bool), uint64(0)
	for range 100_000 {
		n := newest + 1 + rng.Uint64N(3)
		switch rng.IntN(10) {
		case 0:
			n += rng.Uint64N(2 * window)
		case 1, 2, 3:
			n -= min(n-1, rng.Uint64N(2*window))
		}
		fresh, missed := r.Take(1, n)
		if wantFresh, wantMissed := n > newest, n <= newest && n+window > newest && !received[n]; fresh != wantFresh || missed != wantMissed {
			t.Fatalf("%d after %d: fresh %v, missed %v, want %v, %v", n, newest, fresh, missed, wantFresh, wantMissed)
		}
		received[n], newest = true, max(newest, n)
	}
}

// A request that was delayed for longer than its sender waits is rejected.
func TestDelayedRequests(t *testing.T) {
	c := newControllers(1)
	a, b := c.request("a"), c.request("b")
	c.now = 999 * time.Millisecond
	c.receive(a)
	c.now = time.Second
	_, again := c.outcomes(2, c.receive(b))
	want(t, "executed", c.done, "a")
	want(t, "rejected", again, "b")
}

// What has no answer is asked about: the answer comes again, or the request counts as not
// executed, and never is.
func TestLostFrames(t *testing.T) {
	c := newControllers(1)
	ask := func(term uint64) (executed, rejected []string) {
		c.now += 100 * time.Millisecond
		c.Ask(c.now, 100*time.Millisecond, func(to uint64, frame []byte) {
			missed, again := c.Asked(1, frame, term)
			for _, n := range missed {
				again = forward.AppendAnswer(again, n, 1, 0, func(buf []byte) []byte { return buf })
			}
			done, not := c.outcomes(to, again)
			executed, rejected = append(executed, done...), append(rejected, not...)
		})
		return executed, rejected
	}
	c.receive(c.request("a"))
	lost := c.request("b")
	done, not := ask(6) // another leader may not know what the former one has executed
	want(t, "executed", done, "a")
	want(t, "not executed in another term", not)
	done, not = ask(0)
	want(t, "known without a leader", append(done, not...))
	done, not = ask(5)
	want(t, "executed", done)
	want(t, "not executed", not, "b")
	c.receive(lost)
	want(t, "executed in the end", c.done, "a")
	if open := c.Len(2); open != 0 {
		t.Errorf("%d requests are kept although all are answered", open)
	}

	c.request("c", "d")
	want(t, "of unknown outcome", c.TakeAll(2), "c", "d")
	if c.Len(2) != 0 {
		t.Error("they are kept")
	}
}

// Lost answers are found behind later ones.
func TestLostAnswersAmongOthers(t *testing.T) {
	c := newControllers(1)
	for _, name := range []string{"a", "lost", "b", "lost too", "c"} {
		if answer := c.receive(c.request(name)); len(name) == 1 {
			c.outcomes(2, answer)
		}
	}
	var done []string
	c.Ask(time.Second, 0, func(to uint64, frame []byte) {
		_, again := c.Asked(1, frame, 5)
		done, _ = c.outcomes(to, again)
	})
	slices.Sort(done)
	want(t, "answered again", done, "lost", "lost too")
}

// Answers without room on their connection are sent later, until their receiver has timed out.
func TestAnswersWithoutSpace(t *testing.T) {
	var r forward.Receiver
	const most, patience, size = 64 << 20, 5 * time.Second, 1 << 20
	for i := range time.Duration(100) {
		r.Answered(1, make([]byte, size), false, i)
	}
	capacity, sent := 10, 0
	send := func(uint64, []byte) bool {
		if capacity == 0 {
			return false
		}
		capacity, sent = capacity-1, sent+1
		return true
	}
	r.SendLate(time.Second, send)
	if sent != 10 || !r.Late() {
		t.Errorf("%d are sent with room for 10", sent)
	}
	capacity = 1000
	r.SendLate(2*time.Second, send)
	if sent != most/size || r.Late() {
		t.Errorf("%d are sent, want %d", sent, most/size)
	}
	r.Answered(1, make([]byte, size), false, 0)
	r.SendLate(patience, send)
	if sent != most/size || r.Late() {
		t.Error("answers are sent, or kept, after the timeout of their receiver")
	}
}

// The answers that are kept in case they were lost take no more memory with 4 shards than with one.
func TestShardsDivideTheKeptAnswers(t *testing.T) {
	for shares, wantKept := range map[int]bool{1: true, 4: false} {
		c := newControllers(1)
		c.Budget = budget.New(0)
		for range shares {
			c.Budget.AddShard()
		}
		c.receive(c.request("lost"))
		for range 100 {
			c.outcomes(2, c.receive(c.request(string(make([]byte, 4<<10)))))
		}
		kept := false
		c.Ask(time.Second, 0, func(_ uint64, frame []byte) {
			_, again := c.Asked(1, frame, 5)
			kept = len(again) > 0
		})
		if kept != wantKept {
			t.Errorf("with %d shards, an answer is kept behind 400 KiB of others: %v", shares, kept)
		}
	}
}

func FuzzFrames(f *testing.F) {
	c := newControllers(1)
	frame := c.request("a", "b")
	f.Add(frame)
	f.Add(c.receive(frame))
	f.Fuzz(func(_ *testing.T, frame []byte) {
		c := newControllers(0)
		c.request("a", "b")
		c.receive(frame)
		c.outcomes(2, frame)
		c.Asked(1, frame, 5)
	})
}
