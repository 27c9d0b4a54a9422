package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

type settled struct {
	c     *Cluster
	found bool
	err   error
}

// settle runs AwaitBootstrap on all, and bootstraps the cluster where it returns true.
func settle(t *testing.T, all ...*Cluster) (founders []*Cluster) {
	t.Helper()
	out := make(chan settled, len(all))
	for _, c := range all {
		go func() {
			found, err := c.AwaitBootstrap(within(t))
			if found {
				c.SetCluster(testCluster)
			}
			out <- settled{c, found, err}
		}()
	}
	for range all {
		s := receive(t, "AwaitBootstrap returns on all controllers", out)
		if s.err != nil {
			t.Fatalf("%s: %v", s.c.o.Name, s.err)
		}
		if s.found {
			founders = append(founders, s.c)
		}
	}
	return founders
}

func TestOneControllerBootstraps(t *testing.T) {
	for round := range 3 {
		simnet.Run(t, fmt.Sprint(round), func(t *testing.T) {
			seeds := []string{simnet.FreeAddr(t), simnet.FreeAddr(t), simnet.FreeAddr(t)}
			var all []*Cluster
			for i, name := range []string{"a", "b", "c"} {
				o := options(name, seeds...)
				o.Gossip = seeds[i]
				all = append(all, start(t, o))
			}
			founders := settle(t, all...)
			if len(founders) != 1 || founders[0].o.Name != "a" {
				t.Fatalf("%d controllers bootstrapped a cluster", len(founders))
			}
			for _, c := range all {
				if w := c.BootstrapStatus(); w != "" {
					t.Errorf("%s still waits: %s", c.o.Name, w)
				}
			}

			late := start(t, options("0", seeds...)) // although its name is lower
			if len(settle(t, late)) != 0 {
				t.Error("a new controller bootstrapped a second cluster")
			}
		})
	}
}

func TestBootstrapAlone(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ listen, join string }{
		{"127.0.0.1", ""}, {"127.0.0.1", "127.0.0.1"}, {"127.0.0.1", "localhost"}, {"0.0.0.0", "127.0.0.1"}, {"0.0.0.0", "127.0.0.9"},
	} {
		o := options("a")
		o.Expect = 1
		_, port, _ := net.SplitHostPort(attunetest.FreeAddr(t))
		o.Gossip = net.JoinHostPort(c.listen, port)
		if c.join != "" {
			o.Join = []string{net.JoinHostPort(c.join, port)}
		}
		if len(settle(t, start(t, o))) != 1 {
			t.Errorf("did not bootstrap: %+v", c)
		}
	}
}

// The loopback network has more than one address, and each may have a controller, even with
// the same port.
func TestAnotherLoopbackAddressIsAnotherNode(t *testing.T) {
	_, port, _ := net.SplitHostPort(attunetest.FreeAddr(t))
	l, err := net.Listen("tcp", "127.0.0.2:"+port)
	if err != nil {
		t.Skip("this machine has no 127.0.0.2: ", err)
	}
	l.Close()
	o := options("a", "127.0.0.2:"+port)
	o.Expect, o.Gossip = 1, "127.0.0.1:"+port
	a := start(t, o)
	waits(t, a, "--join")
	o = options("b")
	o.Expect, o.Gossip = 1, "127.0.0.2:"+port
	b := start(t, o)
	meet(t, a, b)
	if !a.discovery.isSelf("127.0.0.1:"+port) || !a.discovery.isSelf("[::1]:"+port) || a.discovery.isSelf("127.0.0.2:"+port) || b.discovery.isSelf("127.0.0.1:"+port) || b.discovery.isSelf("[::1]:"+port) {
		t.Error("does not recognize its own address")
	}
}

// waits checks that no cluster is bootstrapped within the time that it would take.
func waits(t *testing.T, c *Cluster, text string) {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), 1500*time.Millisecond, errors.New("enough"))
	defer cancel()
	found, err := c.AwaitBootstrap(ctx)
	if found || err == nil || err.Error() != "enough" {
		t.Errorf("%s: found %v, %v", c.o.Name, found, err)
	}
	if got := c.BootstrapStatus(); !strings.Contains(got, text) {
		t.Errorf("%s waits for %q, not %q", c.o.Name, got, text)
	}
}

func TestFewerThanExpectedWait(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := start(t, options("a"))
		b := start(t, options("b", a.GossipAddr()))
		meet(t, a, b)
		waits(t, a, "2 of 3 controllers found each other: a, b")
	})
}

func TestBootstrapWaitsForASeed(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		o := options("a", simnet.FreeAddr(t))
		o.Expect = 1
		waits(t, start(t, o), "--join")

		o = options("a", simnet.FreeAddr(t))
		o.Expect = 2
		a := start(t, o)
		o = options("b", a.GossipAddr())
		o.Expect = 2
		b := start(t, o)
		meet(t, a, b)
		waits(t, a, "--join") // b found a, but is not the seed that a needs
		waits(t, b, "for a to bootstrap")
	})
}

func TestPromiseIsKept(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		o := options("c")
		c := start(t, o)
		ask := func(from uint64) string {
			no, err := c.handlePromise(t.Context(), from, nil)
			if err != nil {
				t.Fatal(err)
			}
			return string(no)
		}
		if no := ask(1); no != "" {
			t.Fatal(no)
		}
		if no := ask(1); no != "" {
			t.Errorf("did not renew its promise: %s", no)
		}
		if no := ask(2); !strings.Contains(no, "promised") {
			t.Errorf("gave a promise to two: %q", no)
		}
		if c.bootstrap.begin() {
			t.Error("starts a bootstrap despite a promise")
		}
		c.bootstrap.promisedUntil = time.Now()
		if no := ask(2); no != "" {
			t.Errorf("no promise after the former one had ended: %s", no)
		}
		c.bootstrap.promisedUntil = time.Now()
		if !c.bootstrap.begin() {
			t.Error("does not start a bootstrap after the promise had ended")
		}
		if no := ask(1); !strings.Contains(no, "bootstrapping") {
			t.Errorf("gave a promise during its own bootstrap: %q", no)
		}
		c.bootstrap.end()
		c.SetCluster(testCluster)
		if no := ask(1); !strings.Contains(no, "belongs") {
			t.Errorf("gave a promise as a member: %q", no)
		}
	})
}

// Without a promise from each of the others the bootstrap waits.
func TestBootstrapNeedsAllPromises(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := start(t, options("a"))
		b := start(t, options("b", a.GossipAddr()))
		c := start(t, options("c", a.GossipAddr()))
		meet(t, a, b, c)
		c.bootstrap.mu.Lock()
		c.bootstrap.promisedTo, c.bootstrap.promisedUntil = 12345, time.Now().Add(time.Hour)
		c.bootstrap.mu.Unlock()
		waits(t, a, "asking b, c")
		c.bootstrap.mu.Lock()
		c.bootstrap.promisedUntil = time.Now()
		c.bootstrap.mu.Unlock()
		if len(settle(t, a)) != 1 {
			t.Error("did not bootstrap")
		}
	})
}

func TestAwaitBootstrapEndsWithClose(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := start(t, options("a"))
		out := make(chan error, 1)
		go func() {
			_, err := a.AwaitBootstrap(within(t))
			out <- err
		}()
		a.Close()
		if err := receive(t, "AwaitBootstrap returns", out); !errors.Is(err, ErrClosed) {
			t.Error(err)
		}
	})
}
