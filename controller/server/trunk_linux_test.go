package server

import (
	"net"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// A proxy may end just after its handshake, as the trial of a reload does. The socket then has input, but no peer.
func TestTrunkThatIsResetBeforeItLeavesTheLoopIsDropped(t *testing.T) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	proxy, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := l.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	file, err := accepted.File()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	expect(t, proxy, "M0123456789abcdef", "")
	_ = proxy.SetLinger(0) // else the wait below fails
	proxy.Close()
	var socket net.Conn
	attunetest.Eventually(t, "the reset has arrived", func() bool {
		if socket != nil {
			socket.Close()
		}
		socket, err = net.FileConn(file)
		return err == nil && socket.RemoteAddr() == nil
	})
	closed := false
	start(t, testConfig()).serveTrunk(socket, nil, new(connInfo), func() { closed = true })
	if !closed {
		t.Error("the connection still counts")
	}
}
