package proxy

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/proxy/retry"
	"github.com/attunekv/attune/test/simnet"
)

func TestWriteThatWasNotExecutedGoesElsewhere(t *testing.T) {
	for _, why := range []error{failure.DiskFull, failure.LeaderDiskFull} {
		play(t, nil, func(s *stage) {
			s.a.answer("set", serverError(why))
			s.connect().ask("set a 0 0 1 noreply\r\nv\r\n"+set("b")+"get a\r\n", "STORED\r\nEND\r\n")
			s.expect(s.a, "set a 0 0 1", "set b 0 0 1")
			s.expect(s.b, "set a 0 0 1", "set b 0 0 1", "get a")
			if moves := s.logs.FilterMessage("moved to another controller").All(); len(moves) != 1 || !strings.Contains(moves[0].ContextMap()["reason"].(string), why.Error()) {
				t.Errorf("the log has %v", moves)
			}
		})
	}
}

func TestWriteIsNotRepeatedAfterALaterOne(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.a.answer("set a", serverError(failure.NoQuorum))
		s.a.answer("set c", serverError(failure.NoQuorum))
		s.connect().ask(set("a")+"verbosity 1\r\n"+set("b")+set("c"), removalOwed(failure.NoQuorum)+"OK\r\nSTORED\r\nSTORED\r\n")
		s.expect(s.b, "set c 0 0 1")
	})
}

func TestWriteOfUnknownOutcomeIsNotRepeated(t *testing.T) {
	for response, want := range map[string]error{hangUp: failure.ExecutorLost, serverError(failure.Timeout): failure.Timeout} {
		play(t, nil, func(s *stage) {
			u := s.connect()
			for _, command := range []string{"incr n 1", "delete k", "gat 5 k", "mg k N5", "mg k R5"} {
				s.a.answer(command, response)
				u.ask(command+"\r\n", serverError(want))
				s.expect(s.a, command)
			}
			s.expect(s.b)
			u.ask("incr n 1 noreply\r\nget k\r\nget k\r\n", serverError(failure.EarlierWrite)+"END\r\n")
		})
	}
}

func TestBrokenMultiGetContinues(t *testing.T) {
	for name, end := range map[string]string{"within a value": "VALUE c 0 5\r\nvv" + hangUp, "by an error": serverError(failure.NoQuorum)} {
		t.Run(name, func(t *testing.T) {
			play(t, nil, func(s *stage) {
				s.a.answer("get a", value("b", 1)+end)
				s.b.answer("get c", value("c", 5)+"END\r\n")
				s.connect().ask("get a b c d\r\nget e\r\n", value("b", 1)+value("c", 5)+"END\r\nEND\r\n")
				s.expect(s.b, "get c d", "get e")
			})
		})
	}
}

func TestSlowReadGoesElsewhere(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.a.answer("get", "")
		if took := s.connect().ask("get k\r\n", "END\r\n"); took < retry.SlowRead || took > 2*retry.SlowRead {
			t.Errorf("the read took %v", took)
		}
		s.expectCurrent(s.b)
	})
}

// stats explain waits for the controller's peers, just when one of them hangs.
func TestSlowStatsMoveNoPort(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.a.answer("stats", "")
		s.connect().send("stats explain k\r\n")
		time.Sleep(2 * time.Second)
		s.expectCurrent(s.a)
	})
}

func TestKeyThatFailsEverywhereHarmsNoOther(t *testing.T) {
	play(t, nil, func(s *stage) {
		for _, f := range []*fake{s.a, s.b} {
			f.answer("get bad", serverError(failure.NoHolder))
			f.answer("mg bad", serverError(failure.NoHolder))
		}
		u := s.connect()
		u.ask("get bad\r\nget good\r\n", serverError(failure.NoHolder)+"END\r\n")
		s.b.change(func() { s.b.received = nil })
		u.ask("get bad\r\nmg bad k v q\r\nmn\r\n", serverError(failure.NoHolder)+"MN\r\n")
		s.expect(s.b)
		for range 5 {
			time.Sleep(2 * time.Second)
			if took := u.ask("get bad\r\n", serverError(failure.NoHolder)); took > retry.SlowRead {
				t.Errorf("a known failure took %v", took)
			}
		}
		s.expectCurrent(s.a)
	})
}

func TestWithoutControllersOnlyOneCommandWaits(t *testing.T) {
	play(t, nil, func(s *stage) {
		u := s.connect()
		s.a.host.Freeze(true)
		s.b.host.Kill()
		time.Sleep(time.Second)
		if took := u.ask(set("j"), removalOwed(failure.ProxyAlone)); took < retry.Patience || took >= 3*time.Second {
			t.Errorf("the first command took %v", took)
		}
		if took := u.ask("get k\r\nversion\r\n", serverError(failure.ProxyAlone)+"VERSION 9.9.9\r\n"); took > checkEvery {
			t.Errorf("later commands took %v", took)
		}
		if s.proxy.Ready() == nil {
			t.Error("the proxy is ready")
		}
		s.a.host.Freeze(false)
		time.Sleep(5 * time.Second)
		u.ask(set("k"), "STORED\r\n")
		s.expect(s.a, "set k 0 0 1")
	})
}

func TestWriteOfAClientThatHasHungUpIsNotRepeated(t *testing.T) {
	play(t, nil, func(s *stage) {
		for _, f := range []*fake{s.a, s.b} {
			f.answer("set", serverError(failure.NoQuorum))
		}
		u := s.connect()
		u.send("set logout 0 0 1 noreply\r\nv\r\n" + set("awaited"))
		time.Sleep(500 * time.Millisecond)
		u.Close()
		time.Sleep(200 * time.Millisecond)
		s.b.change(func() { s.b.received, s.b.respond = nil, usually })
		time.Sleep(retry.Patience)
		s.expect(s.b, "set logout 0 0 1")
	})
}

func TestStopFinishesCommandsInFlight(t *testing.T) {
	play(t, nil, func(s *stage) {
		busy, idle := s.connect(), s.connect()
		busy.ask(set("k"), "STORED\r\n")
		s.a.host.Freeze(true)
		time.AfterFunc(time.Second, func() { s.a.host.Freeze(false) })
		busy.send("incr n 1\r\n")
		time.Sleep(10 * time.Millisecond)
		s.stop()
		for u, want := range map[user]string{busy: "1\r\n", idle: ""} {
			if got, err := io.ReadAll(u); string(got) != want || err != nil {
				t.Errorf("a client has got %q, want %q: %v", got, want, err)
			}
		}
	})
}

func TestStopExecutesAllWritesThatWereSent(t *testing.T) {
	play(t, nil, func(s *stage) {
		const deletes = 10_000
		simnet.Of(s.t).SetQuality(5*time.Millisecond, 0)
		u := s.connect()
		u.send(strings.Repeat("delete k noreply\r\n", deletes))
		u.Close()
		time.Sleep(20 * time.Millisecond)
		s.stop()
		s.expect(s.a, slices.Repeat([]string{"delete k"}, deletes)...)
	})
}

func TestReadLeavesAControllerWithTooManyConnections(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.a.answer("get", tooManyConnections+hangUp)
		s.connect().ask("get k\r\n", "END\r\n")
		s.expectCurrent(s.b)
	})
}

func TestFailedWriteWithNoReplyFailsTheNextCommand(t *testing.T) {
	play(t, nil, func(s *stage) {
		const lost = "delete lost noreply\r\n"
		s.a.answer("delete lost", serverError(failure.Timeout))
		u := s.connect()
		u.ask(lost+"delete k\r\nget k\r\n", serverError(failure.EarlierWrite)+"END\r\n")
		s.expect(s.a, "delete lost", "delete k", "get k")
		for command, executed := range map[string][]string{"delete k": {"delete k"}, "incr n 1": nil} {
			u.ask(lost+"version\r\n", "VERSION 1.2.3\r\n")
			u.ask(command+"\r\n", serverError(failure.EarlierWrite))
			s.expect(s.a, append([]string{"delete lost"}, executed...)...)
		}
		u.ask(lost+"incr n 1\r\nget k\r\n", "1\r\n"+serverError(failure.EarlierWrite)) // a command that was executed keeps its result
		u.send(lost + "mn\r\n")
		if got, err := io.ReadAll(u); len(got) > 0 || err != nil {
			t.Errorf("mn gets %q: %v", got, err)
		}
	})
}

func TestPacedWriterDoesNotDelayTheStop(t *testing.T) {
	play(t, nil, func(s *stage) {
		u := s.connect()
		go func() {
			for err := error(nil); err == nil; time.Sleep(lastRead / 2) {
				_, err = io.WriteString(u, "delete k noreply\r\n")
			}
		}()
		time.Sleep(time.Second)
		began := time.Now()
		s.stop()
		if took := time.Since(began); took > 3*lastRead {
			t.Errorf("the stop has taken %v", took)
		}
	})
}

// The first attempt may have won the renewal.
func TestRepeatedReadOfAStaleItemWinsItsRenewal(t *testing.T) {
	play(t, nil, func(s *stage) {
		const taken = "VA 1 Z X\r\nv\r\n"
		u := s.connect()
		s.a.answer("mg", taken)
		u.ask("mg k v\r\n", taken)
		s.a.answer("mg", hangUp)
		s.b.answer("mg", taken)
		u.ask("mg k v\r\n", "VA 1 X W\r\nv\r\n")
	})
}

func TestOneOfManyRepeatedReadsWinsTheRenewal(t *testing.T) {
	play(t, nil, func(s *stage) {
		const taken, won = "HD Z X\r\n", "HD X W\r\n"
		s.a.change(func() { s.a.takes = time.Second })
		s.b.answer("mg", taken)
		var users []user
		for i := range 20 {
			users = append(users, s.connect())
			users[i].send([]string{"mg k\u3000a\r\n", "mg  k\u3000a t\r\n", "mg k\u3000b\r\n", "mg \u00a0\r\n"}[i%4])
		}
		responses := make(map[string]int)
		for _, u := range users {
			line, _ := bufio.NewReader(u).ReadString('\n') // an error gives a wrong line
			responses[line]++
		}
		if responses[won] != 3 || responses[taken] != 17 {
			t.Errorf("the clients of three keys get %v", responses)
		}
		time.Sleep(time.Second)
	})
}

func TestReadAfterAnIdleTimeoutIsNotRepeated(t *testing.T) {
	play(t, nil, func(s *stage) {
		const taken = "HD Z X\r\n"
		s.a.answer("mg", taken+hangUp)
		u := s.connect()
		for range 2 {
			u.ask("mg k\r\n", taken)
			time.Sleep(time.Second)
		}
	})
}

func TestErrorSaysThatTheLoginOfTheProxyIsRefused(t *testing.T) {
	refused := fmt.Errorf("%w: the controllers refuse the proxy's login", failure.ProxyAlone)
	for _, endsConnections := range []bool{false, true} {
		play(t, func(o *Options) { o.Access.User, o.Access.Password = "shop", "secret" }, func(s *stage) {
			s.changeBoth(func(f *fake) { f.revoked = "shop secret" })
			if endsConnections {
				s.changeBoth(func(f *fake) { f.host.ResetStreams() })
				time.Sleep(time.Second)
			}
			s.connect().ask("get j\r\n", serverError(refused))
			s.connect().ask("delete k\r\n", removalOwed(refused))
			s.connect().ask("get k\r\n", serverError(fmt.Errorf("%w: the controllers refuse the proxy's login", failure.OldValue)))
			s.connect().ask("watch\r\n", serverError(refused))

			s.changeBoth(func(f *fake) { f.revoked = "" })
			time.Sleep(10 * time.Second)
			s.connect().ask("get j\r\n", "END\r\n")

			s.changeBoth(func(f *fake) { f.revoked = "shop secret" })
			s.connect().ask("get j\r\n", serverError(refused))
			s.changeBoth(func(f *fake) { f.host.Kill() })
			time.Sleep(10 * time.Second)
			s.connect().ask("get j\r\n", serverError(failure.ProxyAlone))
		})
	}
}
