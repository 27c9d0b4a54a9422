package upstream

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// A path with a wrong MTU loses larger ones, and all clients would wait for them.
func TestControllerSendsSmallPacketsOnTheMainLane(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := &Controller{addr: l.Addr().String(), dialer: NewDialer(DialerOptions{})}
	go c.openStanding(t.Context())
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	raw, err := far.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	err = raw.Control(func(fd uintptr) {
		const headers = 60
		if size, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG); err != nil || size+headers > 1280 {
			t.Errorf("a segment has %d bytes: %v", size, err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}
