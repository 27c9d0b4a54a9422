package session

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller/enginetest"
	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/internal/report/failure"
)

// Opcodes of the binary protocol.
const opGet, opDelete, opGetQ, opGetKQ = 0x00, 0x04, 0x09, 0x0d

// keyPacket returns a binary request that has only a key.
func keyPacket(opcode byte, key string) string {
	header := [24]byte{0x80, opcode}
	binary.BigEndian.PutUint16(header[2:], uint16(len(key)))
	binary.BigEndian.PutUint32(header[8:], uint32(len(key)))
	return string(header[:]) + key
}

// newFailingBench returns a session whose engine fails everything with *err, unless that is nil.
func newFailingBench(t *testing.T, err *error) *bench {
	cfg := testConfig()
	cfg.MaxItemSize = 1024
	engine := enginetest.Hold(&cfg)
	b := newBench(t, cfg)
	b.answer = func() {
		if call := <-engine.Asked; *err != nil {
			call.Finish(*err)
		} else {
			call.Answer()
		}
	}
	return b
}

func (b *bench) expect(in, reply string) {
	b.t.Helper()
	b.feed(in)
	if string(b.out) != reply {
		b.t.Errorf("%.80q gets %q, want %q", in, b.out, reply)
	}
}

// expectEnd requires that a command closes the session, with that output.
func (b *bench) expectEnd(in, last string) {
	b.t.Helper()
	b.s.Received(copy(b.s.Space(0), in))
	if w := b.s.Step(b.now, nil); w != WantClose || string(b.s.out.buf) != last {
		b.t.Fatalf("%q gets %q, want %q; the session wants %d", in, b.s.out.buf, last, w)
	}
}

func TestOnlyKeysOfMultiGetsFailAsMisses(t *testing.T) {
	t.Parallel()
	for in, silent := range map[string]bool{
		keyPacket(opGetKQ, "k"): true,
		"mg k v f k q s\r\n":    true, // as Dalli sends it
		keyPacket(opGetQ, "k"):  false,
		keyPacket(opGet, "k"):   false,
		"mg k v q\r\n":          false,
		"mg k v k\r\n":          false,
		"mg k v k q T30\r\n":    false,
		"mg k v k q N30\r\n":    false,
		"md k k q\r\n":          false,
		"get k l\r\n":           false,
	} {
		denied := newBench(t, testConfig())
		denied.s.setUser(&users.User{Prefixes: []string{"other:"}})
		for cause, b := range map[string]*bench{"fails": newFailingBench(t, &failure.NoQuorum), "is denied": denied} {
			b.feed(in)
			counted := b.shared.Totals()[FailedAsMiss] == 1
			if (len(b.out) == 0) != silent || counted != silent {
				t.Errorf("%q %s, and gets %q; counted: %v", in, cause, b.out, counted)
			}
		}
	}
}

func TestFailedNoReplyIsReportedOnce(t *testing.T) {
	t.Parallel()
	const told = "SERVER_ERROR outcome unknown: an earlier write with noreply has failed\r\n"
	var err error
	b := newFailingBench(t, &err)
	failWrite := func(cause error) {
		b.expect("set k 0 0 1\r\n1\r\n", "STORED\r\n")
		err = cause
		b.expect("set page 0 0 1 noreply\r\nv\r\n", "")
		err = nil
	}
	for in, reply := range map[string]string{
		"get k k\r\n":                          told,
		"gat 0 k k\r\n":                        told,
		"delete k noreply\r\nmg k\r\nmg k\r\n": told + "EN\r\n",
		"incr k 1\r\nincr k 1\r\n":             told + "2\r\n",
		"delete k\r\nmg k\r\n":                 told + "EN\r\n",
		"add l 0 0 1\r\nv\r\nmg l\r\n":         told + "EN\r\n",
		"mg l N30\r\nmg l\r\n":                 told + "EN\r\n",
		"mg k k q\r\nmg k\r\n":                 "HD kk\r\n" + told,
		"nonsense\r\nmg k\r\n":                 "ERROR\r\n" + told,

		"set k 0 0 2000\r\n" + strings.Repeat("v", 2000) + "\r\nmg k\r\n": "SERVER_ERROR object too large for cache\r\n" + told,
	} {
		failWrite(failure.NoQuorum)
		b.expect(in+"mn\r\n", reply+"MN\r\n")
	}
	failWrite(failure.TooFewAcks) // it took effect
	b.expect("mg k\r\n", "HD\r\n")
	failWrite(failure.NoQuorum)
	b.expectEnd("mn\r\n", "")
}

func TestWhatPrecedesAReset(t *testing.T) {
	t.Parallel()
	const (
		stopping = "SERVER_ERROR not ready: this controller is stopping\r\n"
		cutOff   = "SERVER_ERROR no quorum: too few controllers can reach each other\n"
	)
	for _, c := range []struct {
		in, atStop, whenCutOff string
		alert                  bool // when cut off
	}{
		{in: keyPacket(opGetKQ, "k")},
		{in: keyPacket(opDelete, "k")},
		{in: "mg k v f k q s\r\n"},
		{in: "mg k v f\r\n"},
		{in: "ms k 1 c F0 T0 MS\r\nv\r\n"},
		{in: "version\r\n"},
		{"get k l\r\n", "", "", true},
		{"gat 1 k\r\n", stopping, cutOff, true},
		{"delete k\r\n", stopping, cutOff, true},
		{"delete k noreply\r\nincr k 1\r\n", stopping, "", true},
	} {
		b := newBench(t, testConfig())
		b.s.Dismiss()
		b.expectEnd(c.in, c.atStop)
		if end := b.s.Close(); end != EndWithReset {
			t.Errorf("%q at a stop: the ending is %d", c.in, end)
		}

		b.s = b.open()
		b.shared.outage.check = func(*readrule.Rule, time.Duration) error { return failure.NoQuorum }
		b.shared.outage.since.Store(new(b.now.Add(-DismissAfter)))
		b.shared.outage.apart.Store(true)
		b.expectEnd(c.in, c.whenCutOff)
		if end := b.s.Close(); end == EndOrderly || (end == EndWithAlert) != c.alert {
			t.Errorf("%q when cut off: the ending is %d", c.in, end)
		}
	}
}

func TestFailedNoReplyResetsAtAnUnfitController(t *testing.T) {
	t.Parallel()
	const write = "set k 0 0 1 noreply\r\nv\r\n"
	expectReset := func(b *bench, in string) {
		t.Helper()
		b.s.Received(copy(b.s.Space(0), in))
		w := b.s.Step(b.now, nil)
		for ; w == WantAnswer; w = b.s.Step(b.now, nil) {
			b.answer()
		}
		if w != WantClose || b.s.dismissal == nil || len(b.s.out.buf) > 0 {
			t.Errorf("%q gets %q and no reset; the session wants %d", in, b.s.out.buf, w)
		}
	}
	for _, next := range []string{"", write, "get k\r\n", "incr k 1\r\n", "mn\r\n"} {
		b := newFailingBench(t, &failure.DiskFull)
		b.shared.outage.unfit.Store(true)
		expectReset(b, write+next)
	}
	// The controller becomes unfit after the write has failed.
	for _, next := range []string{write, "get k\r\n", "incr k 1\r\n"} {
		b := newFailingBench(t, &failure.DiskFull)
		b.expect(write, "")
		b.shared.outage.unfit.Store(true)
		expectReset(b, next)
	}
	// Other commands, and writes that succeed, keep their connection.
	err := failure.DiskFull
	b := newFailingBench(t, &err)
	b.shared.outage.unfit.Store(true)
	b.expect("delete k\r\n", "SERVER_ERROR "+err.Error()+"\r\n")
	err = nil
	b.expect(write+"mg k\r\n", "HD\r\n")
}
