package admin

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
)

func TestIdleConnectionsAreDisplaced(t *testing.T) {
	a, _ := start(t, consistency.Eventual)
	a.o.MaxConns = 4
	url := serve(t, a)
	dial := func() net.Conn {
		c, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	// After a request, only the limit closes a connection within minutes.
	oldest := dial()
	fmt.Fprint(oldest, "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
	if _, err := oldest.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	// The server counts it as idle at some time after the response, so any number of others may come first.
	for end := time.Now().Add(time.Minute); time.Now().Before(end); {
		dial()
		oldest.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
		if _, err := io.ReadAll(oldest); err == nil {
			return
		}
	}
	t.Error("the oldest connection is not closed")
}

type countedConn struct {
	net.Conn
	closed bool
}

func (c *countedConn) Close() error {
	c.closed = true
	return nil
}

func TestRequestsAreNotDisplaced(t *testing.T) {
	l := newConnLimit(1)
	busy, refused, admitted := new(countedConn), new(countedConn), new(countedConn)
	l.track(busy, http.StateNew)
	l.track(busy, http.StateActive)
	l.track(refused, http.StateNew)
	l.track(refused, http.StateClosed)
	l.track(busy, http.StateClosed)
	l.track(admitted, http.StateNew)
	if busy.closed || !refused.closed || admitted.closed {
		t.Errorf("closed: busy %v, refused %v, admitted %v", busy.closed, refused.closed, admitted.closed)
	}
}

func TestLongRequestIsNotExecuted(t *testing.T) {
	a, f := start(t, consistency.Eventual)
	form := strings.NewReader("for-good=yes&rest=" + strings.Repeat("x", maxBody))
	resp, err := http.Post(serve(t, a)+"/leave", "application/x-www-form-urlencoded", form)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusRequestEntityTooLarge || f.left {
		t.Errorf("%s; left: %v", resp.Status, f.left)
	}
}
