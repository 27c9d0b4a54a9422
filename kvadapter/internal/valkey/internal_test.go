package valkey

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/valkey-io/valkey-go"
)

// A connection that the client does not close ends with its site, and none is made after it.
func TestValkeyEndsConnectionsOfItsClient(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	b, err := Open("valkey://"+l.Addr().String()+"?timeout=200ms", Options{})
	if err != nil {
		t.Fatal(err)
	}
	s := b.Current()
	c, err := s.dial(t.Context(), l.Addr().String(), new(net.Dialer), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	_ = c.SetDeadline(time.Time{}) // as the library does; it fails if c is closed already
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("a read after Close: %v", err)
	}
	if _, err := s.dial(t.Context(), l.Addr().String(), new(net.Dialer), nil); !errors.Is(err, valkey.ErrClosing) {
		t.Errorf("a connection after Close: %v", err)
	}
}
