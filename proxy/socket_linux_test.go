package proxy

import (
	"net"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/transport/pauses"
	"github.com/attunekv/attune/proxy/sockets"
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

// The session believes that its input has just arrived, as after a pause of the whole process.
func TestKernelTellsWhenInputHasArrived(t *testing.T) {
	client, conn := realSockets(t)
	user{client, t}.send("x")
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	time.Sleep(10 * sockets.Tick)
	s := session{port: &port{proxy: &Proxy{stalls: pauses.NewDetector(pauses.CheckEvery, pauses.IsLate)}}, client: conn, arrival: arrival{readSince: time.Now()}}
	if age := time.Since(s.sentAt()); age < 7*sockets.Tick {
		t.Errorf("the input counts as %v old", age)
	}
}

// Without that time, a delete that waits for a restart of the proxy could leave no debt.
func TestKernelTellsWhenAConnectionWasOpened(t *testing.T) {
	before := time.Now()
	client, conn := realSockets(t)
	after := time.Now()
	time.Sleep(10 * sockets.Tick)
	user{client, t}.send("x")
	s := session{port: &port{proxy: &Proxy{stalls: pauses.NewDetector(pauses.CheckEvery, pauses.IsLate)}}}
	called := time.Now()
	s.noteWaitForStart(conn)
	opened := s.arrival.unreadSince.Add(-time.Since(called)) // however long the call has taken
	if opened.After(after) || s.arrival.unreadSince.Before(before.Add(-3*sockets.Tick)) {
		t.Errorf("a connection from %v counts from %v", before, s.arrival.unreadSince)
	}
}
