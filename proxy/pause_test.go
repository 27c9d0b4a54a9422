package proxy

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/proxy/reload"
	"github.com/attunekv/attune/test/simnet"
)

// state pauses the proxy, and returns what it would hand over.
func (s *stage) state() (state reload.State) {
	s.t.Helper()
	time.Sleep(10 * time.Millisecond) // for what the test has sent
	err := s.proxy.Pause(false, func(paused reload.State) error {
		state = paused
		for i, c := range state.Clients {
			state.Clients[i].Input = slices.Clone(c.Input)
		}
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return state
}

// duringPause holds the clients while it calls f, as for a reload that then fails.
func (s *stage) duringPause(f func()) {
	s.t.Helper()
	time.Sleep(10 * time.Millisecond) // for what the test has sent
	err := s.proxy.Pause(false, func(reload.State) error {
		f()
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

// succeed starts a proxy with the state of the present one, which has one client. It returns a connection that continues that client's.
func (s *stage) succeed(change func(*Options)) user {
	state := s.state()
	s.stop()
	l := simnet.Listen(s.t)
	defer l.Close()
	u := user{simnet.Dial(s.t, l.Addr().String()), s.t}
	conn, err := l.Accept()
	if err != nil {
		s.t.Fatal(err)
	}
	s.start(func(o *Options) {
		addr := o.Ports[0].Listeners[0].Addr().String()
		state.Ports[0].Listener, state.Clients[0].Listener, state.Clients[0].Conn = addr, addr, conn
		o.Former = state
		if change != nil {
			change(o)
		}
	}, s.a.addr(), s.b.addr())
	return u
}

func TestCommandContinuesAfterAReloadAtAnyByte(t *testing.T) {
	const commands = "set k 0 0 5\r\nvalue\r\nget a b\r\ndelete k noreply\r\nincr n 1\r\n"
	for at := range len(commands) {
		play(t, nil, func(s *stage) {
			s.connect().send(commands[:at])
			u := s.succeed(nil)
			u.send(commands[at:])
			time.Sleep(time.Second)
			s.expect(s.a, "set k 0 0 5", "get a b", "delete k", "incr n 1")
		})
	}
}

func TestRefusedInputIsStillDiscardedAfterAReload(t *testing.T) {
	const size = 5 << 20
	for begin, rest := range map[string]string{
		"set k 0 0 5242880\r\n" + strings.Repeat("v", size-9): "get old\r\n\r\n",
		"get " + strings.Repeat("k ", size):                   "get old\r\n",
	} {
		play(t, nil, func(s *stage) {
			refusal := serverError(failure.ProxyFull)
			if strings.HasPrefix(begin, "set") {
				refusal = removalOwed(failure.ProxyFull)
			}
			s.connect().ask(begin, refusal)
			s.succeed(nil).ask(rest+"incr n 1\r\n", "1\r\n")
			s.expect(s.a, "incr n 1")
		})
	}
}

func TestLowerMemoryLimitEndsNoConnectionAtAReload(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.connect().send("set k 0 0 1000000\r\n" + strings.Repeat("v", 500_000))
		u := s.succeed(func(o *Options) { o.Memory = 100_000 })
		u.ask(strings.Repeat("v", 500_000)+"\r\nget k\r\n", removalOwed(failure.ProxyFull)+"END\r\n")
	})
}

func TestReloadKeepsTheErrorAndThePositionOfAClient(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.a.answer("delete", serverError(failure.Timeout))
		s.connect().ask("get k\r\ndelete k noreply\r\n", "END\r\n")
		s.succeed(nil).ask("get k\r\nget k\r\n", serverError(failure.EarlierWrite)+"END\r\n")
		s.a.change(func() {
			if s.a.resumed != 1 {
				t.Errorf("%d links have continued the session", s.a.resumed)
			}
		})
	})
}

func TestReloadKeepsTheController(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.connect()
		s.a.change(func() { s.a.why = "disk is full" })
		time.Sleep(time.Second)
		s.a.change(func() { s.a.why = "" })
		s.succeed(nil)
		s.expectCurrent(s.b)
	})
}

// The first attempt may arrive after the reload. Only a later round of its slot keeps it from overtaking the client's next writes.
func TestSlotsAreHandedOverOnce(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		for _, f := range []*fake{s.a, s.b} {
			f.answer("incr", hangUp)
		}
		s.connect().ask("incr a 1\r\n", serverError(failure.ExecutorLost))
		other := s.connect()
		other.ask(set("k")+"get k\r\n"+set("k"), "STORED\r\nEND\r\nSTORED\r\n")
		other.Close()
		time.Sleep(time.Second)
		err := s.proxy.Pause(false, func(state reload.State) error {
			kept := state.Clients[0].Slot
			if len(state.Slots) != 1 || kept.ID == 0 || kept.ID == state.Slots[0].ID || s.proxy.slots.take().Slot != 0 {
				t.Errorf("the free slots are %v, and the client keeps %v", state.Slots, kept)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		u := s.succeed(nil)
		for _, f := range []*fake{s.a, s.b} {
			f.change(func() { f.received = nil })
		}
		u.ask(set("a"), "STORED\r\n")
		s.connect().ask(set("b"), "STORED\r\n")
		s.expect(s.a, "round 2, 0+16", "set a 0 0 1", "round 3, 0+16", "set b 0 0 1")
	})
}

func TestPauseGivesUpOnAClientWithinACommand(t *testing.T) {
	play(t, nil, func(s *stage) {
		idle, slow, watcher := s.connect(), s.connect(), s.connect()
		watcher.ask("watch\r\n", "STORED\r\n")
		s.a.change(func() { s.a.takes = 1200 * time.Millisecond })
		slow.send(set("k"))
		time.Sleep(10 * time.Millisecond)
		held := -1
		count := func(state reload.State) error {
			held = len(state.Clients)
			return nil
		}
		began := time.Now()
		if err := s.proxy.Pause(false, count); !errors.Is(err, reload.ErrBusy) || held >= 0 || time.Since(began) > pauseLimit+time.Millisecond {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		if err := s.proxy.Pause(true, count); err != nil || held != 1 {
			t.Errorf("the state has %d clients: %v", held, err)
		}
		slow.ask("", "STORED\r\n")
		s.a.change(func() { s.a.takes = 0 })
		for _, u := range []user{idle, slow, watcher} {
			u.ask("get k\r\n", "END\r\n")
		}
	})
}

// The next program would answer its later commands, whose client still waits for the response to mn.
func TestReloadDoesNotKeepASessionThatIsToEnd(t *testing.T) {
	play(t, nil, func(s *stage) {
		u := s.connect()
		u.ask("get k\r\n", "END\r\n")
		s.failAll()
		u.send("incr n 1 noreply\r\nmn\r\n")
		time.Sleep(10 * time.Millisecond)
		u.send("get k\r\n")
		for isOpen := true; isOpen; isOpen = s.proxy.counts.open.Load() > 0 {
			_ = s.proxy.Pause(true, func(state reload.State) error { // it returns the result of this
				if len(state.Clients) > 0 {
					s.t.Fatal("the state has the session")
				}
				return nil
			})
			time.Sleep(time.Nanosecond) // lets the session end
		}
	})
}
