package cluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

func TestMain(m *testing.M) {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("tests ask no name server")
	}}
	// A running probe outlives its memberlist, for seconds if packets are delayed.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}

const (
	patience = attunetest.Patience
	testKind = MinKind + 3
)

var testCluster = [16]byte{1, 2, 3}

// options are those of a controller on its own loopback ports.
func options(name string, join ...string) Options {
	return Options{
		Name: name, ID: rand.Uint64() | 1, Kind: "ordered", Expect: 3,
		Peer: "127.0.0.1:0", Gossip: "127.0.0.1:0", Join: join,
		Listen: "127.0.0.1:11211", Admin: "127.0.0.1:9090",
	}
}

// start opens a controller and closes it with the test.
func start(t testing.TB, o Options) *Cluster {
	t.Helper()
	o.Net = simnet.Loopback(t)
	c, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// logged returns o with a logger, and the lines logged at level and above.
func logged(o Options, level zapcore.Level) (Options, *observer.ObservedLogs) {
	core, logs := observer.New(level)
	o.Log = zap.New(core)
	return o, logs
}

// pair returns two members of one cluster that have found each other.
func pair(t testing.TB) (a, b *Cluster) {
	t.Helper()
	a = start(t, options("a"))
	b = start(t, options("b", a.GossipAddr()))
	a.SetCluster(testCluster)
	b.SetCluster(testCluster)
	meet(t, a, b)
	for _, c := range []*Cluster{a, b} {
		other := a.o.ID
		if c == a {
			other = b.o.ID
		}
		attunetest.Eventually(t, "the other announces its cluster", func() bool {
			m, _ := c.Member(other)
			return m.Cluster == Hash(testCluster)
		})
	}
	return a, b
}

// meet waits until every controller knows all the others.
func meet(t testing.TB, all ...*Cluster) {
	t.Helper()
	for _, c := range all {
		for _, other := range all {
			attunetest.Eventually(t, c.o.Name+" knows "+other.o.Name, func() bool {
				m, ok := c.Member(other.o.ID)
				return ok && m.Alive && m.Name == other.o.Name
			})
		}
	}
}

// within returns a context with a timeout that a passing test does not reach.
func within(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

// receive waits for a value.
func receive[T any](t testing.TB, what string, ch <-chan T) T {
	t.Helper()
	select {
	case v := <-ch:
		return v
	case <-time.After(patience):
		t.Fatalf("not within %v: %s", patience, what)
		panic("unreachable")
	}
}

// said reports whether a line with the text was logged.
func said(logs *observer.ObservedLogs, text string) bool {
	return slices.ContainsFunc(logs.All(), func(e observer.LoggedEntry) bool { return strings.Contains(e.Message, text) })
}

// say connects to c's peer port and sends HELLO.
func say(t testing.TB, c *Cluster, h hello) (net.Conn, byte, []byte) {
	t.Helper()
	conn := simnet.Dial(t, c.PeerAddr())
	conn.SetDeadline(time.Now().Add(patience))
	if _, err := conn.Write(appendFrame([]byte{byte(h.class)}, kindHello, nil, h.append(nil))); err != nil {
		t.Fatal(err)
	}
	kind, body, err := readSmall(conn)
	if err != nil {
		t.Fatal(err)
	}
	return conn, kind, body
}
