package proxy

import (
	"bufio"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
)

func playNumbered(t *testing.T, change func(*Options), test func(s *stage)) {
	play(t, change, func(s *stage) {
		s.announce(protocol.OnceAll)
		test(s)
	})
}

// announce returns when the proxy knows which writes both controllers execute once.
func (s *stage) announce(once protocol.Once) {
	for _, f := range []*fake{s.a, s.b} {
		f.change(func() { f.once = once })
	}
	time.Sleep(time.Second)
}

// answerOnce makes f give a response to the next command that begins with prefix.
func (f *fake) answerOnce(prefix, response string) {
	f.change(func() {
		before, used := f.respond, false
		f.respond = func(line string) string {
			if used || !strings.HasPrefix(line, prefix) {
				return before(line)
			}
			used = true
			return response
		}
	})
}

// The second write is in another shard than the others.
func TestNumberedWritesAreRepeatedWithTheirNumbers(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.a.answer("incr a", serverError(failure.Timeout))
		s.a.answer("incr b", "7\r\n")
		s.a.answer("incr c", hangUp)
		s.connect().ask("incr a 1\r\nincr b 1\r\nverbosity 1\r\nincr c 1\r\n", "1\r\n7\r\nOK\r\n1\r\n")
		s.expect(s.a, "round 1, 0+30", "incr a 1", "incr b 1", "incr c 1")
		s.expect(s.b, "round 1, 0+10, repeat", "incr a 1", "round 1, 20+10, repeat, continues", "incr c 1")
	})
}

func TestWritesThatWereNotExecutedGetNewNumbers(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.a.answer("incr a", serverError(failure.NoQuorum))
		s.a.answer("incr b", serverError(failure.Skipped))
		s.connect().ask("incr a 1\r\nincr b 1\r\n", "1\r\n1\r\n")
		s.expect(s.b, "round 2, 0+20", "incr a 1", "incr b 1")
	})
}

func TestWriteWithoutReceiptKeepsItsFirstError(t *testing.T) {
	for response, want := range map[string]error{hangUp: failure.ExecutorLost, serverError(failure.NoValue): failure.NoValue} {
		playNumbered(t, nil, func(s *stage) {
			s.a.answer("incr a", response)
			s.b.answer("incr a", serverError(failure.NoReceipt))
			s.connect().ask("incr a 1\r\nincr b 1\r\n", serverError(want)+"1\r\n")
		})
	}
}

// The first write is in a shard whose leader has just started.
func TestWriteGoesWithoutNumberIfThatIsRefused(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		u := s.connect()
		s.a.answerOnce("incr a", serverError(failure.NoReceipt))
		u.ask("incr a 1\r\nincr b 1\r\n", "1\r\n1\r\n")
		u.ask("incr c 1\r\n", "1\r\n")
		time.Sleep(retry.NumberingPause)
		u.ask("incr d 1\r\n", "1\r\n")
		s.expect(s.a, "round 1, 0+20", "incr a 1", "incr b 1", "incr a 1", "incr c 1", "round 2, 0+10", "incr d 1")
		s.expect(s.b)
	})
}

func TestWriteInDoubtIsNeverSentWithoutItsNumber(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.b.change(func() { s.b.once = protocol.OnceNever })
		time.Sleep(time.Second)
		s.a.answer("incr", hangUp)
		if took := s.connect().ask("incr a 1\r\n", serverError(failure.ExecutorLost)); took >= 3*time.Second {
			t.Errorf("the write took %v", took)
		}
		s.expect(s.b)
	})
}

// Only a later write of the same slot keeps the abandoned one from being executed after it.
func TestSessionKeepsTheSlotOfAWriteInDoubt(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		doubting, other := s.connect(), s.connect()
		s.a.answerOnce("incr", hangUp)
		s.b.answerOnce("incr", serverError(failure.NoReceipt))
		doubting.ask("incr a 1\r\n", serverError(failure.ExecutorLost))
		other.ask("incr b 1\r\n", "1\r\n")
		doubting.ask("incr c 1\r\n", "1\r\n")
		s.expect(s.a, "round 1, 0+10", "incr a 1", "round 1, 0+10", "incr b 1", "round 2, 0+10", "incr c 1")
	})
}

func TestFlushHasARoundWithoutNumbers(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.a.answer("flush_all", hangUp)
		s.connect().ask("incr a 1\r\nflush_all\r\nincr b 1\r\n", "1\r\n"+serverError(failure.ExecutorLost)+"1\r\n")
		s.expect(s.a, "round 1, 0+10", "incr a 1", "flush_all", "round 2, 0+10", "incr b 1")
		s.expect(s.b)
	})
}

// Where some keys have no receipts, a write may only succeed by waiting.
func TestWriteLeavesASilentControllerEarlyOnlyIfAllKeysHaveReceipts(t *testing.T) {
	for once, early := range map[protocol.Once]bool{protocol.OnceAll: true, protocol.OnceSome: false} {
		play(t, nil, func(s *stage) {
			s.announce(once)
			u := s.connect()
			u.ask("incr a 1\r\n", "1\r\n")
			s.a.host.Freeze(true)
			if took := u.ask("incr a 1\r\n", "1\r\n"); (took < time.Second) != early {
				t.Errorf("with once=%s, the write took %v", once, took)
			}
		})
	}
}

func TestOnlyTheLinksAfterAServedCommandResume(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.a.answer("get moved", hangUp)
		s.connect().ask("get moved\r\n", "END\r\n")
		s.b.answer("get k", hangUp)
		s.b.change(func() {
			if s.b.resumed != 0 {
				t.Error("the session of a new client resumes")
			}
		})
		s.connect().ask("get served\r\nset k 0 0 1\r\nv\r\nget k\r\n", "END\r\nSTORED\r\nEND\r\n")
		s.a.change(func() {
			if s.a.resumed == 0 {
				t.Error("a session that has moved does not resume")
			}
		})
	})
}

// The controller has executed the gat in the shard of b, and the later set there.
func TestGatOfSeveralKeysIsNotExecutedAfterALaterWrite(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.a.answer("incr", serverError(failure.NoQuorum))
		s.a.answer("gat", serverError(failure.Skipped))
		s.b.answer("gat", serverError(failure.NoReceipt))
		s.connect().ask("incr a 1\r\ngat 5 a b\r\n"+set("b"), "1\r\n"+serverError(failure.Skipped)+"STORED\r\n")
		s.expect(s.b, "round 1, 0+21, repeat", "incr a 1", "gat 5 a b")
	})
}

// delay makes both controllers take some time for each command.
func (s *stage) delay(d time.Duration) {
	for _, f := range []*fake{s.a, s.b} {
		f.change(func() { f.takes = d })
	}
}

func TestWriteWithoutAQuorumIsKnownNotToBeExecuted(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.delay(time.Second)
		for _, f := range []*fake{s.a, s.b} {
			f.answer("incr", serverError(failure.NoQuorum))
			f.change(func() { f.why = "no quorum" })
		}
		u := s.connect()
		for range 3 {
			if took := u.ask("incr a 1\r\n", serverError(failure.NoQuorum)); took >= 3*time.Second {
				t.Errorf("the write took %v", took)
			}
		}
	})
}

// The controllers stay ready, as the shard of b works.
func TestLastingFailureOfAShardIsWaitedForOnce(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.delay(500 * time.Millisecond)
		for _, f := range []*fake{s.a, s.b} {
			f.answer("incr a", serverError(failure.NoHolder))
		}
		u := s.connect()
		u.send("incr a 1\r\nincr b 1\r\n")
		for lines := bufio.NewScanner(u); lines.Scan() && lines.Text() != "1"; {
		}
		for range 20 {
			if took := u.ask("incr a 1\r\nincr b 1\r\n", serverError(failure.NoHolder)+"1\r\n"); took > 1200*time.Millisecond {
				t.Fatalf("a later pipeline took %v", took)
			}
		}
	})
}

func TestWriteIsRepeatedAfterALongTimeout(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.a.change(func() { s.a.takes = 5 * time.Second })
		s.a.answer("incr", serverError(failure.Timeout))
		s.connect().ask("incr a 1\r\n", "1\r\n")
	})
}

// At sequential without a quorum, no other link could serve the reads.
func TestSessionReturnsToItsLinkIfNoOtherHasServed(t *testing.T) {
	play(t, nil, func(s *stage) {
		u := s.connect()
		u.ask("get k\r\n", "END\r\n")
		s.b.answer("get", serverError(failure.NoQuorum))
		for _, f := range []*fake{s.a, s.b} { // so the port moves to b
			f.answer("incr", serverError(failure.NoQuorum))
			f.change(func() { f.why = "no quorum" })
			time.Sleep(time.Second)
		}
		s.expectCurrent(s.b)
		u.ask("incr n 1\r\n", serverError(failure.NoQuorum))
		if took := u.ask("get k\r\n", "END\r\n"); took > 2*settleTime {
			t.Errorf("the read took %v", took)
		}
		s.a.answer("get bad", serverError(failure.NoQuorum))
		s.a.change(func() { s.a.takes = 2 * retry.SlowRead })
		u.ask("get bad\r\nget k\r\n", serverError(failure.NoQuorum)+"END\r\n")
		s.a.change(func() {
			if s.a.resumed > 0 {
				t.Error("the session has a new link")
			}
		})
	})
}

// Only b recovers, and a still says that it is ready.
func TestFailuresAtOneControllerDoNotKeepTheOthersUntried(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		for _, f := range []*fake{s.a, s.b} {
			f.answer("incr a", serverError(failure.NoQuorum))
		}
		s.a.answer("get a", serverError(failure.NoQuorum))
		u := s.connect()
		u.ask("incr a 1\r\n", serverError(failure.NoQuorum))
		s.b.change(func() { s.b.respond = usually })
		for range 10 {
			time.Sleep(time.Second)
			u.ask("incr a 1\r\nincr b 1\r\n", serverError(failure.NoQuorum)+"1\r\n")
		}
		u.ask("incr a 1\r\nget a\r\n", "1\r\nEND\r\n")
	})
}

func TestOtherCommandsDoNotShortenTheWaitOfANumberedWrite(t *testing.T) {
	for _, other := range []string{"get a\r\n", "flush_all\r\n"} {
		playNumbered(t, nil, func(s *stage) {
			for _, f := range []*fake{s.a, s.b} {
				f.answer("", serverError(failure.NoQuorum))
				time.AfterFunc(2*time.Second, func() { f.change(func() { f.respond = usually }) })
			}
			s.connect().send(other)
			time.Sleep(time.Second)
			s.connect().ask("incr a 1\r\n", "1\r\n")
		})
	}
}
