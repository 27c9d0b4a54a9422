package protocol_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/protocol"
)

// loginSession is a session that requires a login, as user with password.
type loginSession struct {
	p      protocol.Parser
	in     []byte
	skip   int64
	out    []byte
	closed bool
}

func newLoginSession() *loginSession {
	s := &loginSession{p: protocol.Parser{MaxItem: 1000}}
	s.p.RequireLogin()
	return s
}

func (s *loginSession) feed(t testing.TB, data []byte) {
	s.in = append(s.in, data...)
	var r protocol.Request
	for !s.closed {
		drop := min(s.skip, int64(len(s.in)))
		s.in, s.skip = s.in[drop:], s.skip-drop
		if len(s.in) == 0 {
			return
		}
		locked := s.p.Locked()
		n, err := s.p.Next(s.in, &r)
		s.closed = err != nil
		if s.closed {
			if r.Kind == protocol.Reply {
				s.out = r.AppendReply(s.out)
			}
			return
		}
		if n == 0 {
			return
		}
		if r.Body >= 0 {
			whole := n + r.Body + r.Trailer
			if len(s.in) < whole {
				return
			}
			s.p.SetBody(&r, s.in[n:n+r.Body], s.in[n+r.Body:whole])
			n = whole
		}
		switch r.Kind {
		case protocol.Login:
			ok := string(r.User) == "user" && string(r.Password) == "pass word"
			s.out = r.AppendLogin(s.out, ok)
			if ok {
				s.p.LoggedIn()
			}
		case protocol.Reply:
			s.out = r.AppendReply(s.out)
		case protocol.Version:
			s.out = r.AppendVersion(s.out, "1.2.3")
		default:
			if locked {
				t.Fatalf("a request of kind %d before the login", r.Kind)
			}
			s.out = fmt.Appendf(s.out, "[%d]", r.Kind)
			s.closed = r.Kind == protocol.Quit
		}
		s.in, s.skip = s.in[n:], r.Skip
	}
}

// The responses are those of memcached 1.6.45.
func TestTextLogin(t *testing.T) {
	const unauthenticated = "CLIENT_ERROR unauthenticated\r\n"
	const login = "set x 0 0 14\r\nuser pass word\r\n"
	for in, want := range map[string]string{
		"get a\r\n":                                    unauthenticated,
		"version\r\nstats\r\nget_a b\r\n":              strings.Repeat(unauthenticated, 3),
		"quit\r\n":                                     "closed",
		"\r\n":                                         "closed",
		"set x 0 0 2\r\nhi\r\n":                        "CLIENT_ERROR bad authentication token format\r\n",
		"set x 0 0 9\r\nuser pass\r\n":                 "CLIENT_ERROR authentication failure\r\n",
		"set x 0 0 9\r\nuser passxx":                   "CLIENT_ERROR bad command line termination\r\n",
		"set x 0 0\r\n":                                unauthenticated,
		"set x 0 0 -1\r\n":                             unauthenticated,
		" set x 0 0 2\r\n":                             unauthenticated,
		"add x 0 0 2\r\n":                              unauthenticated,
		"set x 0 0 2147483646\r\nversion\r\n":          "CLIENT_ERROR auth token too long\r\n" + unauthenticated,
		login + "mn\r\n":                               "STORED\r\n[3]",
		"set x 0 0 14 noreply\nuser pass word\r\n":     "STORED\r\n",
		"get a\r\n" + login + "version\r\nquit\r\n":    unauthenticated + "STORED\r\nVERSION 1.2.3\r\n[9]closed",
		strings.Repeat("x", 2049):                      "closed",
		"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03": "CLIENT_ERROR this address does not speak TLS\r\nclosed",
	} {
		for _, size := range []int{1, 7, len(in)} {
			s := newLoginSession()
			for rest := []byte(in); len(rest) > 0; rest = rest[min(size, len(rest)):] {
				s.feed(t, rest[:min(size, len(rest))])
			}
			got := string(s.out)
			if s.closed {
				got += "closed"
			}
			if got != want {
				t.Errorf("%.60q in pieces of %d: %q, want %q", in, size, got, want)
			}
		}
	}
}

// FuzzLogin checks that every request before a login is one, or an error, and that the result does not
// depend on how the input is split.
func FuzzLogin(f *testing.F) {
	for _, seed := range []string{
		"set x 0 0 14\r\nuser pass word\r\nget a\r\n", "get a\r\nset x 0 0 3\r\na b\r\n", "quit\r\n", "\x16\x03\x01",
		"\x80\x21\x00\x05\x00\x00\x00\x00\x00\x00\x00\x14\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00PLAIN\x00user\x00pass word" + "\x80\x0a" + strings.Repeat("\x00", 22),
		"\x80\x21\x00\x05\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00PLAIN" +
			"\x80\x22\x00\x05\x00\x00\x00\x00\x00\x00\x00\x08\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00PLAIN\x00a\x00",
		"\x80\x20" + strings.Repeat("\x00", 22) + "\x80\x0b" + strings.Repeat("\x00", 22) + "\x80\x00" + strings.Repeat("\x00", 22),
	} {
		f.Add([]byte(seed), uint16(9))
	}
	// A password that arrives later than the header of its packet.
	f.Add([]byte("\x80\x21\x00\x05\x00\x00\x00\x00\x00\x00\x00\x05"+strings.Repeat("\x00", 12)+"PLAIN"+
		"\x80\x22\x00\x05\x00\x00\x00\x00\x00\x00\x00\x14"+strings.Repeat("\x00", 12)+"PLAIN\x00user\x00pass word"), uint16(60))
	f.Fuzz(func(t *testing.T, data []byte, at uint16) {
		if len(data) == 0 || len(data) > 2000 || data[0] == 0x16 { // TLS is recognized by its first byte
			return
		}
		whole, halves := newLoginSession(), newLoginSession()
		whole.feed(t, bytes.Clone(data))
		cut := int(at) % len(data)
		halves.feed(t, bytes.Clone(data[:cut]))
		halves.feed(t, bytes.Clone(data[cut:]))
		if !bytes.Equal(whole.out, halves.out) || whole.closed != halves.closed {
			t.Fatalf("%q, closed %v; cut at %d %q, closed %v", whole.out, whole.closed, cut, halves.out, halves.closed)
		}
	})
}
