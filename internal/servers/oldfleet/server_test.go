package oldfleet

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/test/attunetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// open returns a fleet of one server.
func open(t *testing.T, addr string) *Server {
	f, err := Open("memcached://" + addr + "?timeout=10s")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	return f.Servers[0]
}

// do executes one request.
func (s *Server) do(verb Verb, key string, it Item) Request {
	all := []Request{{Server: s, Verb: verb, Key: []byte(key), Item: it}}
	Do(all)
	return all[0]
}

func TestRequests(t *testing.T) {
	m := attunetest.StartMemcached(t, "-I", "8m")
	s := open(t, m.Addr)
	for _, key := range []string{"k", "with a blank", "\x00\x7fbinary\r\n"} {
		for _, size := range []int{0, 1, 100_000, 5 << 20} {
			value := bytes.Repeat([]byte("\r\nEN\r\n"), size/6+1)[:size]
			if r := s.do(Get, key, Item{}); r.Found || r.Err != nil {
				t.Fatalf("%q: %+v before it was set", key, r)
			}
			if r := s.do(Set, key, Item{Value: value, Flags: 1<<32 - 1, TTL: 100}); !r.Found || r.Err != nil {
				t.Fatalf("%q: set: %v", key, r.Err)
			}
			r := s.do(Get, key, Item{})
			if !r.Found || !bytes.Equal(r.Item.Value, value) || r.Item.Flags != 1<<32-1 || r.Item.TTL < 90 || r.Item.TTL > 100 {
				t.Errorf("%q of %d bytes: %v, flags %d, ttl %d, %d bytes", key, size, r.Err, r.Item.Flags, r.Item.TTL, len(r.Item.Value))
			}
			if r := s.do(Look, key, Item{}); !r.Found || r.Item.Value != nil {
				t.Errorf("%q: look: %+v", key, r)
			}
			if r := s.do(Delete, key, Item{}); !r.Found || r.Err != nil {
				t.Errorf("%q: delete: %+v", key, r)
			}
			if r := s.do(Delete, key, Item{}); r.Found || r.Err != nil {
				t.Errorf("%q: delete again: %+v", key, r)
			}
		}
	}
	if r := s.do(Set, "large", Item{Value: make([]byte, 9<<20)}); !errors.Is(r.Err, ErrRefused) {
		t.Errorf("a value that is too large: %v", r.Err)
	}

	// Concurrent callers, whose requests share round trips.
	var callers sync.WaitGroup
	for i := range 50 {
		callers.Go(func() {
			for j := range 20 {
				key, want := fmt.Sprint(i, "-", j), fmt.Sprint(i*j)
				s.do(Set, key, Item{Value: []byte(want)})
				if r := s.do(Get, key, Item{}); string(r.Item.Value) != want || r.Item.TTL != 0 {
					t.Errorf("%s: %+v", key, r)
				}
			}
		})
	}
	callers.Wait()
	if err := s.Flush(); err != nil {
		t.Error(err)
	}
	if r := s.do(Get, "1-1", Item{}); r.Found {
		t.Error("flushed, and still there")
	}

	// Items that clients do not accept as values count as absent.
	c := m.Dial()
	fmt.Fprint(c, "set stale 0 0 1\r\nx\r\nmd stale I\r\nmg placeholder N30 v\r\nset soon 0 -1 1\r\nx\r\nmn\r\n")
	for in := bufio.NewReader(c); ; {
		if line, err := in.ReadString('\n'); err != nil || line == "MN\r\n" {
			break
		}
	}
	for _, key := range []string{"stale", "placeholder", "soon"} {
		if r := s.do(Get, key, Item{}); r.Found || r.Err != nil {
			t.Errorf("%s: %+v", key, r)
		}
	}
}

// Reading the second part of a response overwrites the first in the reader's buffer.
func TestResponseThatArrivesInTwoParts(t *testing.T) {
	const value = "a value that is longer than its line"
	response := fmt.Sprintf("VA %d f7 t100\r\n%s\r\n", len(value), value)
	for cut := range len(response) {
		receive := func(r Request) Request {
			parts := io.MultiReader(strings.NewReader(response[:cut]), strings.NewReader(response[cut:]))
			if _, err := r.read(bufio.NewReader(parts)); err != nil {
				t.Errorf("cut after %d bytes: %v", cut, err)
			}
			return r
		}
		got := receive(Request{Verb: Get}).Item
		if string(got.Value) != value || got.Flags != 7 || got.TTL != 100 {
			t.Errorf("get, cut after %d bytes: %q, flags %d, ttl %d", cut, got.Value, got.Flags, got.TTL)
		}
		pass := receive(Request{Verb: Pass, Op: &attune.Op{Verb: attune.Get}})
		passed := pass.Result(0).Item
		if string(passed.Value) != value || passed.Flags != 7 || passed.Expires != 100_000 {
			t.Errorf("pass, cut after %d bytes: %q, flags %d, expiry %d", cut, passed.Value, passed.Flags, passed.Expires)
		}
	}
}

func TestServerThatRestarts(t *testing.T) {
	m := attunetest.StartMemcached(t)
	s := open(t, m.Addr)
	if r := s.do(Set, "k", Item{}); r.Err != nil {
		t.Fatal(r.Err)
	}
	m.Kill()
	m.Start()
	if r := s.do(Get, "k", Item{}); r.Err != nil { // over a new connection, as the idle one has broken
		t.Errorf("after a restart: %v", r.Err)
	}
	m.Kill()
	attunetest.Eventually(t, "it is down", func() bool { return errors.Is(s.do(Get, "k", Item{}).Err, ErrDown) && s.Down() })
	m.Start()
	attunetest.Eventually(t, "it is up", func() bool { return s.do(Get, "k", Item{}).Err == nil })
	if s.Errors() < downAfter {
		t.Errorf("%d errors were counted", s.Errors())
	}
}

// TestNonsense: a server that sends invalid responses fails requests, and does not block them.
func TestNonsense(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	t.Cleanup(func() { l.Close() })
	serving.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			serving.Go(func() {
				defer c.Close()
				_, _ = bufio.NewReader(c).ReadString('\n')
				_, _ = io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n")
			})
		}
	})
	s := open(t, l.Addr().String())
	if r := s.do(Get, "k", Item{}); r.Err == nil || !strings.Contains(r.Err.Error(), "HTTP/1.1 400") {
		t.Errorf("got %+v", r)
	}
}

// FuzzReply: any bytes of a server are a response or an error.
func FuzzReply(f *testing.F) {
	for _, reply := range []string{"EN\r\n", "HD\r\n", "VA 2 f7 t-1\r\nhi\r\n", "VA 0 f0 t5 W\r\n\r\n", "ERROR\r\n", "VA 99999999999 f\r\n"} {
		f.Add([]byte(reply))
	}
	f.Fuzz(func(t *testing.T, reply []byte) {
		r := Request{Verb: Get, Key: []byte("k")}
		if _, err := r.read(bufio.NewReader(bytes.NewReader(reply))); err != nil && r.Found {
			t.Errorf("found with %v", err)
		}
		if r.Found && r.Item.Value == nil && !bytes.HasPrefix(reply, []byte("HD")) && !bytes.HasPrefix(reply, []byte("OK")) {
			t.Errorf("%q: found without a value", reply)
		}
	})
}

func TestOnlyAServerThatIsKnownToBeStoppedCannotRun(t *testing.T) {
	for failure, want := range map[error]bool{
		syscall.ECONNREFUSED:             false,
		syscall.ENOENT:                   false,
		&net.DNSError{IsNotFound: true}:  false,
		&net.DNSError{IsTemporary: true}: true,
		syscall.EHOSTUNREACH:             true,
		syscall.ENETUNREACH:              true,
		context.DeadlineExceeded:         true,
	} {
		s := newServer("old:11211", time.Second)
		s.dial = func(context.Context, string, string) (net.Conn, error) {
			return nil, &net.OpError{Op: "dial", Err: failure}
		}
		if got := s.MayRun(); got != want {
			t.Errorf("after %#v, MayRun is %v", failure, got)
		}
		s.close()
	}
}
