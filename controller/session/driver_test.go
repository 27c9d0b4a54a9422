package session

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
)

// These tests use a session as an event loop does, by its exported methods.

// drive opens a session, gives it input, and steps it once.
func drive(sh *Shared, c Conn, in string) (*Session, Want) {
	s := sh.Open(0, c)
	s.Received(copy(s.Space(0), in))
	return s, s.Step(time.Now(), nil)
}

func outputOf(s *Session) string {
	segments, _, _ := s.TakeOutput()
	defer s.ReleaseOutput()
	return string(bytes.Join(segments, nil))
}

// fakeStream is a [Stream] of which only the presence matters.
type fakeStream struct{ Stream }

func TestCloseSaysWhatBecomesOfTheConnection(t *testing.T) {
	t.Parallel()
	sh := newShared(t, testConfig())
	for _, c := range []struct {
		conn    Conn
		in, out string
		end     Ending
	}{
		{Conn{}, "mn\r\nquit\r\nmn\r\n", "MN\r\n", EndOrderly},
		{Conn{}, protocol.TrunkCommand + "mn\r\n", protocol.TrunkResponse, EndAsTrunk},
		{Conn{Stream: fakeStream{}}, protocol.TrunkCommand, protocol.TrunkResponse, EndOrderly},
	} {
		s, want := drive(sh, c.conn, c.in)
		if out, end := outputOf(s), s.Close(); want != WantClose || out != c.out || end != c.end {
			t.Errorf("%q: the session wants %d, responds %q, and ends with %d", c.in, want, out, end)
		}
	}
}

func TestLongResponseKeepsItsPlaceAmongTheOthers(t *testing.T) {
	t.Parallel()
	sh := newShared(t, testConfig())
	sh.inspector = func(c Inspection) {
		c.Stream(func(send func([]byte) error) error { return send([]byte("END\r\n")) })
	}
	s, want := drive(sh, Conn{}, "mn\r\nstats\r\nmg k\r\n")
	defer s.Close()
	if out := outputOf(s); want != WantDetach || out != "MN\r\n" {
		t.Fatalf("the session wants %d after %q", want, out)
	}
	var long captured
	if err := s.Stream(&long, &long); err != nil || long.String() != "END\r\n" {
		t.Errorf("the long response is %q, %v", long.String(), err)
	}
	want = s.Step(time.Now(), nil)
	if out := outputOf(s); want != WantInput || out != "EN\r\n" || !s.Idle() {
		t.Errorf("then the session wants %d after %q", want, out)
	}
}

// queue is a [Socket] that holds so many bytes.
type queue int

func (q queue) Queued() (bytes int, connected bool) { return int(q), true }

func TestOnlyWritesThatHaveWaitedThroughAPauseAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const late, timely = "set k 0 0 1\r\n1\r\nmg k\r\n", "set k 0 0 1\r\n2\r\n"
		sh := newShared(t, testConfig())
		s := sh.Open(0, Conn{Socket: queue(len(late))})
		defer s.Close()
		sh.pauses.Beat()
		time.Sleep(5 * time.Second)
		s.Input().NoticePauses(time.Now())
		s.Received(copy(s.Space(0), late+timely))
		s.Step(time.Now(), nil)
		if got, want := outputOf(s), "SERVER_ERROR "+failure.Suspended.Error()+"\r\nEN\r\nSTORED\r\n"; got != want {
			t.Errorf("%q, want %q", got, want)
		}
	})
}

func TestRoomIsWhatSpaceCanProvide(t *testing.T) {
	t.Parallel()
	const read = 4000
	sh := newShared(t, testConfig())
	for in, want := range map[string]int{"": read, "get k": read, "set k 0 0 100000\r\nv": 0} {
		s, _ := drive(sh, Conn{Interrupt: func() {}}, in)
		s.AwaitClient(0)
		if room := s.Input().Room(read); room != want || len(s.Space(room)) < room {
			t.Errorf("after %q there is room for %d bytes, and space for %d; want %d", in, room, len(s.Space(room)), want)
		}
		s.Close()
	}
	sh.env.Budget.Replies.SetLimit(-1)
	s := sh.Open(0, Conn{})
	defer s.Close()
	if room := s.Input().Room(read); room != smallIn {
		t.Errorf("while memory is short there is room for %d bytes", room)
	}
}
