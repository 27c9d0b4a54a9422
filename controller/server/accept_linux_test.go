package server

import (
	"errors"
	"fmt"
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAcceptedSocketHasOptionsAndAddresses(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	plain, err := listenTCP("tcp", ":0")
	must(err)
	client, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", plain.Addr().(*net.TCPAddr).Port))
	must(err)
	defer client.Close()
	l, err := forLoops(plain)
	must(err)
	c, err := l.Accept()
	must(err)
	defer c.Close()
	if have, want := fmt.Sprint(c.LocalAddr(), c.RemoteAddr()), fmt.Sprint(client.RemoteAddr(), client.LocalAddr()); have != want {
		t.Errorf("addresses %s, want %s", have, want)
	}
	for _, o := range inheritedOptions {
		if value, err := unix.GetsockoptInt(c.(*bareSocket).fd, o.level, o.name); value != o.value {
			t.Errorf("option %v is %d, %v", o, value, err)
		}
	}
	go l.Close()
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}

// A listener without the options stands for a system that does not pass them on.
func TestAcceptedSocketGetsOptionsThatItDoesNotInherit(t *testing.T) {
	plain, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l, err := forLoops(plain)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for i := range 2 {
		client, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if !hasOptions(c.(*bareSocket).fd) {
			t.Errorf("connection %d lacks an option", i)
		}
	}
}
