package sim

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/proxy/debt/debtfile"
)

// learner is a proxy that learns the members. It has a machine and a state directory of its own, and a login.
type learner struct {
	history.Target
	w       *world
	ip      netip.Addr
	port    proxy.Port
	path    string
	program *proxy.Proxy
	stop    func() // returns when it has stopped
}

func addrsOf(machines ...*machine) (addrs []string) {
	for _, m := range machines {
		addrs = append(addrs, m.addr(clientPort))
	}
	return addrs
}

func (w *world) newLearner(controllers ...string) *learner {
	w.cachingProxies++
	p := &learner{w: w, ip: netip.AddrFrom4([4]byte{127, 9, 2, 100 + w.cachingProxies}), path: w.t.TempDir()}
	p.Target = history.Target{Name: fmt.Sprint("p", w.cachingProxies), Addr: fmt.Sprint(p.ip, ":", proxyPort), Dialer: w.client}
	p.port = proxy.Port{Controllers: controllers, Learns: true}
	return p
}

func (w *world) startLearner(controllers ...string) *learner {
	return w.newLearner(controllers...).start(nil)
}

// start returns when the proxy accepts clients. tune may be nil.
func (p *learner) start(tune func(*proxy.Options)) *learner {
	w, host := p.w, p.w.net.Server(p.ip)
	l, err := host.Listen(p.Addr)
	w.must(err)
	dir, err := debtfile.Open(p.path, 1<<20)
	w.must(err)
	p.port.Listeners = []net.Listener{l}
	o := proxy.Options{
		Ports: []proxy.Port{p.port}, MaxConns: 100, Memory: 4 << 20, Debts: dir, Net: host, Access: client.Access{User: "app", Password: "secret"},
		IsLocal: func(string) bool { return false }, Log: zap.NewNop(),
	}
	if tune != nil {
		tune(&o)
	}
	program := proxy.New(o)
	ctx, cancel := context.WithCancel(context.Background())
	stopped := make(chan struct{})
	w.tasks.Go(func() {
		defer close(stopped)
		defer dir.Close()
		program.Serve(ctx)
	})
	p.program, p.stop = program, func() {
		cancel()
		<-stopped
	}
	w.t.Cleanup(p.stop)
	_ = program.Ready() // it waits for the start
	return p
}

func (p *learner) current() string { return p.program.Controllers().Ports[0].Current.Address }

// members returns the addresses that the proxy has learned, in ascending order.
func (p *learner) members() (addrs []string) {
	if roster := p.program.Controllers().Ports[0].Roster; roster != nil {
		for _, m := range roster.Members {
			addrs = append(addrs, m.Address)
		}
	}
	slices.Sort(addrs)
	return addrs
}

func (p *learner) awaitMembers(want ...*machine) {
	p.w.t.Helper()
	p.w.await("the proxy knows the members", func() error {
		if got := p.members(); !slices.Equal(got, addrsOf(want...)) {
			return fmt.Errorf("it knows %v, want %v", got, want)
		}
		return nil
	})
}

// serves requires that the proxy uses one of some controllers, and executes a write.
func (p *learner) serves(at ...*machine) {
	p.w.t.Helper()
	c := p.w.pipelineTo(p.Target)
	defer c.Close()
	p.w.must(c.ask(setOf("served", "v"), "STORED\r\n"))
	if !slices.Contains(addrsOf(at...), p.current()) {
		p.w.t.Fatalf("%s uses %s, want one of %v", p.Name, p.current(), at)
	}
}

// startForeign replaces a controller that does not run by one of another cluster, which has only the same address for clients.
// That has no users, so it counts a login as a set.
func (w *world) startForeign(m *machine) {
	tune := w.tune
	w.tune = func(c *controller.Config) {
		c.Gossip, c.Peer, c.Expect = m.addr(gossipPort+1), m.addr(peerPort+1), 1
		c.Join, c.Keyspaces = []string{c.Gossip}, nil
	}
	w.wipe(m)
	w.start(m)
	w.tune = tune
	w.await("the other cluster is ready", func() error { return w.ready(m) })
}

// requireNoLogin requires that a controller of startForeign gets none for a minute, and that it would have noticed one.
func (w *world) requireNoLogin(m *machine) {
	w.t.Helper()
	time.Sleep(time.Minute)
	if sets := w.statsOf(m, "stats")["cmd_set"]; sets != "0" {
		w.t.Fatalf("the other cluster has got %s logins and sets", sets)
	}
	w.startLearner(addrsOf(m)...).stop()
	if w.statsOf(m, "stats")["cmd_set"] == "0" {
		w.t.Fatal("a login is not counted")
	}
}

var linearizableOnly = orderedLevels[:1]

func TestSimProxiesWithOneAddressSpreadOverAGrownCluster(t *testing.T) {
	everyLevel(t, linearizableOnly, shape{controllers: 3}, func(w *world) {
		listing := w.startLearner(addrsOf(w.n(1), w.n(2))...)
		for range 3 {
			w.startNew()
		}
		w.awaitHealthy()
		listing.awaitMembers(w.machines...)
		users := make(map[string]int)
		for range 60 {
			p := w.startLearner(addrsOf(w.n(1))...)
			users[p.current()]++
			p.stop()
		}
		if len(users) != len(w.machines) {
			w.t.Errorf("the proxies have chosen %v", users)
		}
		time.Sleep(time.Minute)
		listing.serves(w.n(1), w.n(2))
	})
}

// Clients that share a controller see each other's writes at once.
func TestSimProxiesWithOneAddressShareItAtAWeakerLevel(t *testing.T) {
	everyLevel(t, outerLevels[1:], shape{controllers: 3}, func(w *world) {
		for range 12 {
			p := w.startLearner(addrsOf(w.n(1))...)
			p.awaitMembers(w.machines...)
			time.Sleep(40 * time.Second)
			p.serves(w.n(1))
			p.stop()
		}
	})
}

func TestSimProxyPrefersTheListedControllers(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 5, durable: true}, func(w *world) {
		listed := w.machines[:2]
		p, confined := w.startLearner(addrsOf(listed...)...), w.newLearner(addrsOf(listed...)...)
		confined.port.Learns = false
		confined.start(nil)
		p.awaitMembers(w.machines...)
		w.must(w.stop(w.n(1)))
		p.serves(w.n(2))
		w.must(w.stop(w.n(2)))
		p.serves(w.machines[2:]...)
		if confined.program.Ready() == nil {
			w.t.Errorf("a proxy that must not learn uses %s", confined.current())
		}
		w.start(listed...)
		w.awaitHealthy()
		time.Sleep(40 * time.Second)
		p.serves(listed...)
	})
}

// A sequential controller serves old values just when the linearizable ones are not ready.
func TestSimProxyKeepsToTheLevelOfItsController(t *testing.T) {
	oneSequential := func(c *controller.Config) {
		if c.Name == "n3" {
			c.Level = consistency.Sequential
		}
	}
	everyLevel(t, linearizableOnly, shape{controllers: 3, durable: true, tune: oneSequential}, func(w *world) {
		for range 12 {
			p := w.startLearner(addrsOf(w.n(1))...)
			time.Sleep(5 * time.Second)
			p.serves(w.n(1), w.n(2))
			p.stop()
		}
	})
}

// A proxy follows only a few members, but these are the near ones, and others take their place when they fail.
func TestSimProxyFollowsAFewNearMembers(t *testing.T) {
	everyLevel(t, linearizableOnly, shape{controllers: 9}, func(w *world) {
		near, p := w.n(9), w.newLearner(addrsOf(w.n(1))...)
		w.net.SetDistance(func(from, to netip.Addr) time.Duration {
			if ends := []netip.Addr{from, to}; slices.Contains(ends, p.ip) && !slices.Contains(ends, near.ip) {
				return 5 * time.Millisecond
			}
			return 0
		})
		p.start(nil)
		time.Sleep(time.Minute)
		p.serves(near)
		followed := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return !p.follows(m) })
		if len(followed) != 4 {
			w.t.Fatalf("the proxy follows %v, want the listed controller and three more", followed)
		}
		w.kill(followed...)
		time.Sleep(5 * time.Second)
		p.serves(w.running()...)
	})
}

// follows reports whether the metrics of the proxy name a controller.
func (p *learner) follows(m *machine) bool {
	response := httptest.NewRecorder()
	p.program.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	return strings.Contains(response.Body.String(), `"`+m.addr(clientPort)+`"`)
}

func TestSimProxyOutlastsTheReplacementOfAllMachines(t *testing.T) {
	for name, s := range map[string]shape{
		"one shard": {controllers: 3, durable: true},
		"keyspace":  {controllers: 3, durable: true, keyspaces: "lock: shards=2"},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, s, func(w *world) {
				old := slices.Clone(w.machines)
				proxies := []*learner{w.startLearner(addrsOf(old[0])...), w.startLearner(addrsOf(old...)...)}
				clients := w.startSteadyClients([]history.Target{proxies[0].Target, proxies[1].Target})
				for _, m := range old {
					w.passesAtOnce(w.startNew())
					time.Sleep(3 * time.Second)
					w.leave(m)
				}
				for _, c := range clients {
					c.finish()
					if c.broken != nil || len(c.failedReads)+len(c.failedSets)+len(c.falseReads) > 0 {
						w.t.Errorf("a client has noticed the replacement: %+v", *c)
					}
				}
				present := w.running()
				for _, p := range proxies {
					p.awaitMembers(present...)
				}
				w.startForeign(old[0])
				for _, p := range proxies {
					p.stop()
					p.start(nil).serves(present...)
					former := p.program.Controllers()
					p.stop()
					p.start(func(o *proxy.Options) { o.Former, o.Debts = former, nil }).serves(present...)
					if p.current() != former.Ports[0].Current.Address {
						w.t.Errorf("a reload has moved %s to %s", p.Name, p.current())
					}
				}
				w.requireNoLogin(old[0])
			})
		})
	}
}

// The cluster still names a dead member whose address another cluster has taken. The proxy is left with nothing else.
func TestSimProxySendsNoLoginToAnotherCluster(t *testing.T) {
	everyLevel(t, linearizableOnly, shape{controllers: 3}, func(w *world) {
		p := w.startLearner(addrsOf(w.n(1))...)
		p.awaitMembers(w.machines...)
		w.kill(w.n(3))
		w.startForeign(w.n(3))
		p.serves(w.n(1), w.n(2))
		w.kill(w.n(1), w.n(2))
		if err := w.pipelineTo(p.Target).ask(setOf("k", "v"), "STORED\r\n"); err == nil {
			w.t.Error("a write is executed")
		}
		w.requireNoLogin(w.n(3))
	})
}

// atLearnedController kills n1, the only controller that the proxy lists, and returns the one that it then uses.
func (p *learner) atLearnedController() *machine {
	w := p.w
	p.awaitMembers(w.machines...)
	w.kill(w.n(1))
	p.serves(w.running()...)
	return w.machines[slices.Index(addrsOf(w.machines...), p.current())]
}

// owe sends deletes that must fail, and returns when they have.
func (p *learner) owe(keys []string) {
	for _, key := range keys {
		c := p.w.pipelineTo(p.Target)
		if c.ask("delete "+key+"\r\n", "DELETED\r\n") == nil {
			p.w.t.Fatal("a delete is executed")
		}
		c.Close()
	}
}

func TestSimProxyPaysNoDebtToAnotherCluster(t *testing.T) {
	everyLevel(t, linearizableOnly, shape{controllers: 3}, func(w *world) {
		p := w.startLearner(addrsOf(w.n(1))...)
		used := p.atLearnedController()
		w.kill(w.except(used, w.n(1))...)
		time.Sleep(time.Second) // so the proxy stays at the last one
		w.kill(used)
		p.owe([]string{"k"})
		w.startForeign(used)
		w.requireNoLogin(used)
	})
}

// The commands for these debts exceed the window of a stream.
func TestSimProxyPaysItsDebtsAtALearnedController(t *testing.T) {
	everyLevel(t, linearizableOnly, shape{controllers: 3, durable: true}, func(w *world) {
		items := w.fill(w.n(1), strings.Repeat("k", 240), 130, "old")
		p := w.startLearner(addrsOf(w.n(1))...)
		p.atLearnedController()
		learned := w.running()
		w.kill(learned...)
		p.owe(items)
		w.start(learned...)
		w.await("the old values are removed", func() error { return w.have(items, "") })
	})
}

// The second port stands for a relay: it leads to a controller, but is not the address that the cluster lists.
func TestSimProxyLearnsNothingAtAnotherAddress(t *testing.T) {
	s := shape{controllers: 3, tune: func(c *controller.Config) {
		c.Listen = append(c.Listen, strings.Replace(c.Listen[0], ":8000", ":8001", 1), strings.Replace(c.Listen[0], ":8000", ":8002?namespace=shop", 1))
	}}
	everyLevel(t, linearizableOnly, s, func(w *world) {
		relayed, shop := w.startLearner(w.n(1).addr(8001)), w.startLearner(w.n(1).addr(8002))
		time.Sleep(5 * time.Second)
		if got := relayed.members(); got != nil {
			w.t.Errorf("the proxy has learned %v", got)
		}
		if got, want := shop.members(), []string{w.n(1).addr(8002), w.n(2).addr(8002), w.n(3).addr(8002)}; !slices.Equal(got, want) {
			w.t.Errorf("the proxy of a namespace has learned %v, want %v", got, want)
		}
	})
}

// An operator who points a host name at another cluster moves the proxies there, although the old members still serve.
func TestSimProxyFollowsItsHostNameToAnotherCluster(t *testing.T) {
	everyLevel(t, linearizableOnly, shape{controllers: 3}, func(w *world) {
		var named atomic.Pointer[machine]
		named.Store(w.n(1))
		w.net.SetNames(func(netip.Addr, string) []netip.Addr { return []netip.Addr{named.Load().ip} })
		p := w.startLearner("cache:8000")
		p.awaitMembers(w.machines...)
		w.kill(w.n(1))
		p.serves(w.n(2), w.n(3))
		other := w.addMachine()
		w.startForeign(other)
		named.Store(other)
		time.Sleep(3 * time.Second)
		w.must(w.pipelineTo(p.Target).ask(setOf("k", "new"), "STORED\r\n"))
		w.say(other, "get k\r\n", hit("k", "new"))
		p.awaitMembers(other)
	})
}

// All ids change. That holds even if the cluster had removed the controller that the proxy lists.
func TestSimProxyFindsAClusterThatIsFoundedAnew(t *testing.T) {
	for _, hasLeft := range []bool{false, true} {
		t.Run(fmt.Sprint("left ", hasLeft), func(t *testing.T) {
			everyLevel(t, linearizableOnly, shape{controllers: 3}, func(w *world) {
				p := w.startLearner(addrsOf(w.n(1))...)
				p.awaitMembers(w.machines...)
				if hasLeft {
					w.leave(w.n(1))
					p.awaitMembers(w.running()...)
				}
				w.kill(w.running()...)
				w.start(w.machines...)
				w.awaitHealthy()
				w.await("the proxy is ready", p.program.Ready)
				time.Sleep(5 * time.Second)
				w.kill(w.n(1))
				p.serves(w.running()...)
			})
		})
	}
}

func TestSimProxyKeepsItsMembersThroughAResharding(t *testing.T) {
	everyLevel(t, linearizableOnly, shape{controllers: 3, shards: 1, durable: true}, func(w *world) {
		p := w.startLearner(addrsOf(w.n(1))...)
		p.awaitMembers(w.machines...)
		p.stop()
		w.must(w.reshard(w.n(1), 4, 3))
		time.Sleep(20 * time.Second)
		w.awaitHealthy()
		w.must(w.stop(w.n(1)))
		p.start(nil).serves(w.running()...)
	})
}

func TestSimProxyLearnsOnlyWithALogin(t *testing.T) {
	users := newAuthFile(t, "app:secret\n")
	everyLevel(t, linearizableOnly, shape{controllers: 3, tune: users.use}, func(w *world) {
		users.requireLogins(w)
		with := w.startLearner(addrsOf(w.n(1))...)
		without := w.newLearner(addrsOf(w.n(1))...).start(func(o *proxy.Options) { o.Access = client.Access{} })
		with.awaitMembers(w.machines...)
		time.Sleep(5 * time.Second)
		if got := without.members(); got != nil {
			w.t.Errorf("a proxy without a login has learned %v", got)
		}
		w.kill(w.n(1))
		with.serves(w.running()...)
	})
}
