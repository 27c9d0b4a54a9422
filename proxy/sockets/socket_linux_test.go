package sockets

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"
)

func realSockets(t *testing.T) (near, far *net.TCPConn) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	near, err = net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close() })
	far, err = l.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { far.Close() })
	return near, far
}

func TestCloseIsSeenBehindUnreadInput(t *testing.T) {
	near, far := realSockets(t)
	if _, err := far.Write([]byte("delete k\r\n")); err != nil {
		t.Fatal(err)
	}
	if PeerHasClosed(near) {
		t.Error("an open connection counts as closed")
	}
	if err := far.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	for !PeerHasClosed(near) { // or the test times out
		time.Sleep(time.Millisecond)
	}
}

func TestPeerThatDoesNotReadCausesNoRetransmissions(t *testing.T) {
	near, _ := realSockets(t)
	near.SetWriteDeadline(time.Now().Add(time.Second))
	if _, err := near.Write(make([]byte, 64<<20)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("the write has not blocked: %v", err)
	}
	if n := Retransmissions(near); n >= 2 {
		t.Errorf("the socket reports %d retransmissions", n)
	}
}

func TestPeekTakesNoInput(t *testing.T) {
	near, far := realSockets(t)
	if input, ended := Peek(near); input || ended {
		t.Errorf("a new connection has input: %v, and has ended: %v", input, ended)
	}
	if _, err := far.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	for !HasInput(near) { // or the test times out
		time.Sleep(time.Millisecond)
	}
	far.Close()
	if got, err := io.ReadAll(near); string(got) != "x" {
		t.Errorf("the input is %q: %v", got, err)
	}
	if input, ended := Peek(near); input || !ended {
		t.Errorf("a closed connection has input: %v, and has ended: %v", input, ended)
	}
}
