package cluster

import (
	"bufio"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// AddSeed with an address has the effect of a seed: its controller is found at once, and a
// bootstrap that waits for a seed continues.
func TestAddSeed(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		o := options("a", simnet.FreeAddr(t)) // no controller there
		o.Expect = 2
		a := start(t, o)
		b := start(t, options("b"))
		waits(t, a, "1 of 2")
		answered, err := a.AddSeed(within(t), b.GossipAddr())
		if err != nil || !slices.Equal(answered, []string{b.GossipAddr()}) {
			t.Fatalf("%v, %v", answered, err)
		}
		meet(t, a, b)
		if m, _ := a.Member(b.o.ID); m.Gossip != b.GossipAddr() {
			t.Errorf("it is known at %q", m.Gossip)
		}
		if len(settle(t, a)) != 1 {
			t.Error("did not bootstrap")
		}
		answered, err = a.AddSeed(within(t), b.GossipAddr())
		if err != nil || len(answered) != 1 { // repeated
			t.Errorf("%v, %v", answered, err)
		}
		a.Close()
		if _, err := a.AddSeed(within(t), b.GossipAddr()); err == nil {
			t.Error("after Close")
		}
	})
}

// memcached responds to unknown commands as attune's client port does.
func memcached(t *testing.T) string {
	l := simnet.Listen(t)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			if first, err := bufio.NewReader(conn).ReadByte(); err == nil && first == 'v' {
				io.WriteString(conn, "VERSION 1.6.45\r\n")
			} else if err == nil {
				io.WriteString(conn, "ERROR\r\n")
			}
			conn.Close()
		}
	}()
	t.Cleanup(func() { l.Close(); <-done })
	return l.Addr().String()
}

// webServer returns the address of an HTTP server without pages.
func webServer(t *testing.T) string {
	l := simnet.Listen(t)
	go http.Serve(l, http.NotFoundHandler())
	return l.Addr().String()
}

// Whatever listens at the address, the error names it and the address to give instead.
func TestAddSeedErrors(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		page := webServer(t)
		strangersPage := webServer(t)
		o := options("a")
		o.Admin = page
		a := start(t, o)
		a.SetCluster(testCluster)
		foreign := start(t, options("b"))
		foreign.SetCluster([16]byte{9})
		o = options("c")
		o.Kind = "causal"
		other := start(t, o)
		stranger := start(t, options("d"))
		mute := simnet.Listen(t)
		for name, c := range map[string]struct{ addr, want string }{
			"no listener":    {simnet.FreeAddr(t), "does a controller run there"},
			"itself":         {a.GossipAddr(), "the gossip address of this controller"},
			"another one":    {foreign.GossipAddr(), "they are never merged"},
			"another kind":   {other.GossipAddr(), "belongs to a causal cluster, this controller to a ordered cluster"},
			"peers":          {stranger.PeerAddr(), "belongs to d (setting peer)"},
			"foreign peers":  {foreign.PeerAddr(), "belongs to b (setting peer)"},
			"own peers":      {a.PeerAddr(), "belongs to a (setting peer), whose gossip address is " + a.GossipAddr()},
			"own page":       {page, "belongs to a (setting admin)"},
			"clients":        {memcached(t), "an address for clients"},
			"another's page": {strangersPage, "an HTTP address"},
			"mute":           {mute.Addr().String(), "give the gossip port of a controller"},
		} {
			answered, err := a.AddSeed(within(t), c.addr)
			if err == nil || !strings.Contains(err.Error(), c.want) || len(answered) > 0 {
				t.Errorf("%s: %v, %v; want %s", name, answered, err, c.want)
			}
		}
		ctx, cancel := context.WithTimeoutCause(t.Context(), 100*time.Millisecond, errors.New("enough"))
		defer cancel()
		if _, err := a.AddSeed(ctx, mute.Addr().String()); err == nil || !strings.Contains(err.Error(), "enough") {
			t.Errorf("the context's end: %v", err)
		}
	})
}

// The resolver of the operating system needs real time.
func TestAddSeedByName(t *testing.T) {
	a := start(t, options("a"))
	_, port, _ := net.SplitHostPort(a.GossipAddr())
	for addr, want := range map[string]string{"nobody.invalid:7946": "nobody.invalid", "127.0.0.1:x": "x", "localhost:" + port: "of this controller"} {
		if answered, err := a.AddSeed(within(t), addr); err == nil || !strings.Contains(err.Error(), want) || len(answered) > 0 {
			t.Errorf("%s: %v, %v; want %s", addr, answered, err, want)
		}
	}
}

// A controller with wrong addresses in Join soon logs what they are.
func TestWrongAddressesToJoin(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		page := webServer(t)
		wrong := map[string]string{
			memcached(t):       "an address for clients",
			page:               "an HTTP address",
			simnet.FreeAddr(t): "does a controller run there",
		}
		o, logs := logged(options("a", slices.Collect(maps.Keys(wrong))...), zapcore.WarnLevel)
		start(t, o)
		for addr, want := range wrong {
			attunetest.Eventually(t, "it logs for "+addr+": "+want, func() bool {
				return slices.ContainsFunc(logs.All(), func(e observer.LoggedEntry) bool {
					fields := e.ContextMap()
					text, _ := fields["error"].(string)
					return fields["gossip"] == addr && strings.Contains(text, want)
				})
			})
		}
	})
}

func TestAddSeedWithADuplicateName(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := start(t, options("a"))
		b := start(t, options("b", a.GossipAddr()))
		meet(t, a, b)
		for _, name := range []string{"a", "b"} {
			twin := start(t, options(name))
			if _, err := a.AddSeed(within(t), twin.GossipAddr()); err == nil || !strings.Contains(err.Error(), "two controllers have the name "+name) || !strings.Contains(err.Error(), twin.GossipAddr()) {
				t.Errorf("%s: %v", name, err)
			}
			twin.Close()
		}
	})
}
