package kvtest

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// MemcachedURL starts a memcached with these arguments, and returns its URL.
func MemcachedURL(t *testing.T, args ...string) string {
	return "memcached://" + attunetest.StartMemcached(t, args...).Addr
}

// Say sends a command that must succeed.
func Say(t *testing.T, v *testbed.Valkey, format string, args ...any) string {
	t.Helper()
	command := fmt.Sprintf(format, args...)
	reply, err := v.Do(command)
	if err != nil || strings.HasPrefix(reply, "-") {
		t.Fatalf("%s: %s %v", command, reply, err)
	}
	return reply
}

// Listen listens on a free port of the loopback address.
func Listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// ServeEach calls serve for each connection to l. The end of the test closes them all.
func ServeEach(t *testing.T, l net.Listener, serve func(net.Conn)) {
	var serving sync.WaitGroup
	t.Cleanup(func() { l.Close(); serving.Wait() })
	serving.Go(func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(t.Context(), func() { nc.Close() })
			serving.Go(func() {
				defer nc.Close()
				serve(nc)
			})
		}
	})
}

// ConnHooks observes the connections of a memcached backend.
type ConnHooks struct {
	Open        atomic.Int64
	BeforeWrite func(request string) // may be nil
}

// Option makes a backend dial through h.
func (h *ConnHooks) Option() kvadapter.Option {
	return kvadapter.Dial(func(ctx context.Context, network, addr string) (net.Conn, error) {
		nc, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		h.Open.Add(1)
		return hookedConn{nc, h}, nil
	})
}

// Before calls fn once, before the nth request that begins with a command.
func (h *ConnHooks) Before(command string, n int, fn func()) {
	h.BeforeWrite = func(request string) {
		if strings.HasPrefix(request, command) {
			n--
			if n == 0 {
				fn()
			}
		}
	}
}

// hookedConn calls a function before each write, and counts the open connections.
type hookedConn struct {
	net.Conn
	hooks *ConnHooks
}

func (c hookedConn) Write(p []byte) (int, error) {
	if c.hooks.BeforeWrite != nil {
		c.hooks.BeforeWrite(string(p))
	}
	return c.Conn.Write(p)
}

func (c hookedConn) Close() error {
	c.hooks.Open.Add(-1)
	return c.Conn.Close()
}
