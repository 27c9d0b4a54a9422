package oldfleet

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/test/attunetest"
)

func (s *Server) pass(key []byte, op attune.Op) Request {
	all := []Request{{Server: s, Verb: Pass, Key: key, Op: &op}}
	Do(all)
	return all[0]
}

func TestPassedWriteIsNotSentAgain(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer l.Close()
	var increments atomic.Int32
	serving.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			for lines := bufio.NewScanner(c); lines.Scan(); {
				if bytes.HasPrefix(lines.Bytes(), []byte("ma ")) {
					increments.Add(1)
					break
				}
				response := "EN\r\n"
				if lines.Text() == "version" {
					response = "VERSION 1.6.47\r\n"
				}
				_, _ = c.Write([]byte(response))
			}
			c.Close()
		}
	})
	s := open(t, l.Addr().String())
	s.do(Look, "k", Item{}) // it leaves an idle connection
	r := s.pass([]byte("k"), attune.Op{Verb: attune.Incr, Delta: 1})
	if res := r.Result(0); res.Status != attune.Failed || increments.Load() != 1 {
		t.Errorf("%+v after %d increments", res, increments.Load())
	}
}

// memcached would reject the line, and execute the value.
func TestKeyThatIsTooLongInBase64IsNotSent(t *testing.T) {
	s := open(t, attunetest.StartMemcached(t).Addr)
	for size, want := range map[int]error{186: nil, 187: errLongKey} {
		r := s.pass(bytes.Repeat([]byte(" "), size), attune.Op{Verb: attune.Set, Value: []byte("v")})
		if !errors.Is(r.Err, want) || (r.Result(0).Status == attune.Stored) != (want == nil) {
			t.Errorf("%d bytes: %+v", size, r)
		}
		if r := s.do(Set, string(r.Key), Item{Value: []byte("v")}); !errors.Is(r.Err, want) {
			t.Errorf("export of %d bytes: %+v", size, r)
		}
		if r := s.do(Delete, string(r.Key), Item{}); r.Err != nil { // an error would make the cluster give the server up
			t.Errorf("removal of %d bytes: %+v", size, r)
		}
	}
}

func TestControllersBehindANATAreNoStrangers(t *testing.T) {
	own := []Connections{{Begun: 1, Ended: 1, Open: []string{"10.0.0.1:1"}}, {Begun: 3, Ended: 3, Open: []string{"10.0.0.2:1"}}}
	for strangers := range 2 {
		clients := slices.Repeat([]string{"192.0.2.1:7"}, 2+strangers)
		if got := subtractOwn(clients, 0, own, own); got.Connected != int64(strangers) || got.Arrived != 0 {
			t.Errorf("%d strangers are %+v", strangers, got)
		}
	}
}

// scripted is a connection that discards requests.
type scripted struct{ net.Conn }

func (scripted) Write(b []byte) (int, error) { return len(b), nil }
func (scripted) SetDeadline(time.Time) error { return nil }

func FuzzResponses(f *testing.F) {
	for _, seed := range []string{"VA 1 t-1 f3 c9 s1 h1 l5 W X Z\r\n7\r\n", "HD t5\r\n", "VA\r\n", "VALUE k 3 1 9\r\n7\r\nEND\r\n", "VERSION 1.6.9\r\n", "CLIENT_ERROR non-numeric\r\n", "STAT 1:addr tcp:a:1\r\nSTAT 1:listen_addr tcp:b:1\r\nEND\r\n"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, response []byte) {
		receive := func() *conn { return &conn{Conn: scripted{}, in: bufio.NewReader(bytes.NewReader(response))} }
		if addrs, _ := receive().clients(); len(addrs) > bytes.Count(response, []byte("listen_addr")) {
			t.Fatalf("the clients are %q", addrs)
		}
		if c := receive(); (c.learnRelease(0) == nil) == (c.release == unknownRelease) {
			t.Fatalf("the release is %v", c.release)
		}
		for _, r := range []Request{
			{Verb: Pass, Op: &attune.Op{Verb: attune.Get}},
			{Verb: Pass, Op: &attune.Op{Verb: attune.Get}, Dialect: Text},
			{Verb: Pass, Op: &attune.Op{Verb: attune.Set}},
			{Verb: Pass, Op: &attune.Op{Verb: attune.Incr}},
		} {
			if _, err := r.read(receive().in); err != nil {
				continue
			}
			if res := r.Result(0); !bytes.Contains(response, res.Item.Value) || (res.Status == attune.Failed) != (res.Err != nil) {
				t.Fatalf("the result is %+v", res)
			}
		}
	})
}

// Controllers that reload together all ask for keys at the same moment.
func TestConcurrentChecksOfTheHash(t *testing.T) {
	a, b := attunetest.StartMemcached(t), attunetest.StartMemcached(t)
	openWith := func(hash string) *Fleet {
		f, err := Open("memcached://" + a.Addr + "," + b.Addr + "?timeout=10s&hash=" + hash)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(f.Close)
		return f
	}
	var sets []Request
	clients := openWith("dalli")
	for i := range 10 * checkedKeys {
		key := fmt.Append(nil, "a+b%/", i)
		clients.Pick(key, func(s *Server) { sets = append(sets, Request{Server: s, Verb: Set, Key: key}) })
	}
	Do(sets)
	var checking sync.WaitGroup
	for _, hash := range []string{"dalli", "modula", "ketama"} {
		f := openWith(hash)
		checking.Go(func() {
			got, err := f.CheckHash(t.Context())
			if err != nil || got.Listed != 2*checkedKeys || got.Wrong() != (hash != "dalli") {
				t.Errorf("%s: %+v, %v", hash, got, err)
			}
		})
	}
	checking.Wait()
}
