package sim

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simcache"
)

const (
	takeOverCommand = "delete attune:take-over\r\n"
	holdMessage     = "commands are held for the takeover"
)

// moveLevels has a level of each engine.
var moveLevels = []consistency.Level{linearizable, eventual}

// move is an application that moves in from one old server.
type move struct {
	*world
	old  *simcache.Server
	spec string // its warm-from
	port int
}

func addNamespacePort(c *controller.Config, name string) {
	host, _, _ := net.SplitHostPort(c.Listen[0])
	c.Listen = append(c.Listen, fmt.Sprint(host, ":", shopPort, "?namespace=", name))
}

// moving runs a test at some levels, with one shard and several, and with a namespace and without. warm-from is not set yet.
func moving(t *testing.T, levels []consistency.Level, test func(m move)) {
	movingAt(t, []int{clientPort, shopPort}, levels, test)
}

// movingAt is moving for some ports of the application.
func movingAt(t *testing.T, ports []int, levels []consistency.Level, test func(m move)) {
	for _, shards := range []int{0, 3} {
		for _, port := range ports {
			t.Run(fmt.Sprint("shards=", shards, ", namespace=", port == shopPort), func(t *testing.T) {
				s := shape{controllers: 3, shards: shards, durable: true, tune: func(c *controller.Config) { addNamespacePort(c, "shop") }}
				everyLevel(t, levels, s, func(w *world) {
					m := move{world: w, old: w.newServer(simcache.Options{}), port: port}
					m.spec = "memcached://" + m.old.String()
					if port == shopPort {
						m.spec += "?namespace=shop"
					}
					w.net.SetQuality(2*time.Millisecond, 0)
					test(m)
				})
			})
		}
	}
}

// reloadWarmFrom changes the setting at some running controllers, and for all later starts.
func (w *world) reloadWarmFrom(spec string, at ...*machine) error {
	w.journal.note("warm-from is %q at %v", spec, at)
	if len(at) > 0 && w.config(at[0]).WarmFrom == "" {
		w.removeProbes()
	}
	former := w.tune
	w.tune = func(c *controller.Config) {
		if former != nil {
			former(c)
		}
		c.WarmFrom = spec
	}
	for _, m := range at {
		if err := m.process.node.Load().Reconfigure(w.config(m)); err != nil {
			return err
		}
	}
	time.Sleep(time.Second) // until the peers know
	return nil
}

// removeProbes deletes the items of the health check, for which warm-from would be refused.
func (w *world) removeProbes() {
	w.doAll(w.n(1), history.Delete, probeKeys, "")
	time.Sleep(time.Second)
}

// takeOver does what attune import does first.
func (w *world) takeOver(m *machine, port int) {
	w.t.Helper()
	if got := w.answer(m.addr(port), takeOverCommand); got != "DELETED" {
		w.t.Fatalf("the takeover at %v gets %q", m, got)
	}
}

// answer sends a command on a connection of its own. It returns the value of the response, or else its line, or an error.
func (w *world) answer(addr, command string) string {
	c, err := w.client.Dial(w.t.Context(), addr)
	if err != nil {
		return err.Error()
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(patience))
	_, _ = io.WriteString(c, command) // the read fails, too
	for replies := bufio.NewReader(c); ; {
		line, err := replies.ReadString('\n')
		if err != nil {
			return err.Error()
		}
		if !strings.HasPrefix(line, "VALUE ") {
			return strings.TrimSpace(line)
		}
	}
}

func (m move) want(addr, command, part string) {
	m.t.Helper()
	if got := m.answer(addr, command); !strings.Contains(got, part) {
		m.t.Fatalf("%q at %s gets %q, want %q", command, addr, got, part)
	}
}

// at returns the application's address at the nth controller.
func (m move) at(n int) string { return m.n(n).addr(m.port) }

func (m move) begin() { m.must(m.reloadWarmFrom(m.spec, m.machines...)) }

// count has two clients at each address increment counters, until stop is called. That fails the test unless each counter has
// given no number twice, and has a value that the responses explain. It returns how many commands have failed.
func (m move) count(addrs ...string) (stop func() (failed int)) {
	counters := keys("counter", 6)
	for _, key := range counters {
		m.old.Set(key, "0")
	}
	var mu sync.Mutex
	var clients sync.WaitGroup
	given, unknown, failed, stopped := make(map[string][]int), make(map[string]int), 0, make(chan struct{})
	for i := range 2 * len(addrs) {
		clients.Go(func() {
			for n := i; ; n++ {
				select {
				case <-stopped:
					return
				case <-time.After(time.Duration(20+i) * time.Millisecond):
				}
				key := counters[n%len(counters)]
				got := m.answer(addrs[i/2], "incr "+key+" 1\r\n")
				number, err := strconv.Atoi(got)
				mu.Lock()
				if err == nil {
					given[key] = append(given[key], number)
				} else {
					m.journal.note("incr %s at %s: %s", key, addrs[i/2], got)
					failed++
					unknown[key]++
				}
				mu.Unlock()
			}
		})
	}
	end := sync.OnceFunc(func() {
		close(stopped)
		clients.Wait()
	})
	m.t.Cleanup(end)
	return func() int {
		m.t.Helper()
		end()
		for _, key := range counters {
			numbers := slices.Sorted(slices.Values(given[key]))
			last, err := strconv.Atoi(m.answer(m.at(3), "incr "+key+" 0\r\n"))
			isExact := len(slices.Compact(slices.Clone(numbers))) == len(numbers) && last >= len(numbers) && last <= len(numbers)+unknown[key]
			if err != nil || len(numbers) == 0 || !isExact {
				m.t.Fatalf("%s is %d after %d increments and %d failures: %v, %v", key, last, len(numbers), unknown[key], numbers, err)
			}
		}
		return failed
	}
}

func TestSimMoveByARollingDeployment(t *testing.T) {
	moving(t, allLevels, func(m move) {
		m.want(m.at(1), "set session 0 0 5\r\nsmoke\r\n", "STORED")
		m.want(m.at(1), "delete session\r\n", "DELETED")
		time.Sleep(time.Second)
		m.begin()
		m.requireWarned("run attune import", "n1", "n2", "n3")
		m.requireWarned("missing or different")

		unswitched := m.old.String()
		m.old.Set("untouched", "old")
		m.want(unswitched, "set session 0 0 3\r\none\r\n", "STORED")
		m.want(m.at(1), "get session\r\n", "one")
		m.want(m.at(2), "set session 0 0 3\r\ntwo\r\n", "STORED")
		m.want(unswitched, "get session\r\n", "two")
		m.want(m.at(3), "add lock 0 0 1\r\nx\r\n", "STORED")
		m.want(unswitched, "add lock 0 0 1\r\ny\r\n", "NOT_STORED")
		m.want(unswitched, "delete lock\r\n", "DELETED")
		m.want(m.at(3), "get lock\r\n", "END")
		m.restart(m.n(2))
		m.await("all are ready", m.allReady)
		m.want(m.at(2), "set session 0 0 5\r\nthree\r\n", "STORED")
		m.want(unswitched, "get session\r\n", "three")
		m.awaitHealthy()

		stop := m.count(m.at(1), m.at(2), m.at(3))
		m.takeOver(m.n(1), m.port)
		m.want(m.at(2), "get untouched\r\n", "old")
		m.want(m.at(2), "get session\r\n", "three")
		time.Sleep(time.Second)
		m.must(m.reloadWarmFrom("", m.machines...))
		if failed := stop(); failed > 0 {
			m.t.Errorf("%d commands have failed", failed)
		}
		m.old.Kill()
		m.want(m.at(3), "get session\r\n", "three")
		m.requireWarned("warm-from")
	})
}

func TestSimControllerWithoutWarmFromServesNoSeparateCache(t *testing.T) {
	moving(t, moveLevels, func(m move) {
		m.must(m.reloadWarmFrom(m.spec, m.n(1), m.n(2)))
		refuses := func() {
			for _, command := range []string{"get k\r\n", "set k 0 0 1\r\nv\r\n", "flush_all\r\n"} {
				m.want(m.at(3), command, failure.LacksWarmFrom.Error())
			}
		}
		refuses()
		m.requireWarned("missing or different at n3", "n1", "n2")
		m.want(m.at(1), takeOverCommand, "n3: ")
		if m.port == shopPort {
			m.want(m.n(3).addr(clientPort), "set other 0 0 1\r\nv\r\n", "STORED")
		}
		m.must(m.reloadWarmFrom(""))
		m.restart(m.n(3))
		m.await("all are ready", m.allReady)
		refuses()

		m.must(m.reloadWarmFrom("", m.n(1), m.n(2)))
		m.want(m.at(3), "set k 0 0 1\r\nv\r\n", "STORED")
	})
}

func TestSimTakeoverWaitsForOtherClients(t *testing.T) {
	moving(t, moveLevels[:1], func(m move) {
		m.must(m.reloadWarmFrom(strings.Replace(m.spec, "11211", "11211/", 1), m.machines...)) // its connections must not count
		m.begin()
		idle := m.pipelineTo(history.Target{Addr: m.old.String()})
		m.want(m.at(1), takeOverCommand, "1 connected, such as "+idle.LocalAddr().String())
		idle.Close()

		var brief sync.WaitGroup
		brief.Go(func() {
			time.Sleep(time.Second)
			m.answer(m.old.String(), "get k\r\n")
		})
		m.want(m.at(1), takeOverCommand, "1 connected briefly")
		brief.Wait()
		m.takeOver(m.n(1), m.port)
	})
}

func TestSimWrongHashIsReportedAtOnce(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3}, func(w *world) {
		first, second := w.newServer(simcache.Options{}), w.newServer(simcache.Options{})
		spec := func(a, b *simcache.Server) string { return fmt.Sprintf("memcached://%v,%v?hash=modula", a, b) }
		w.must(w.reloadWarmFrom(spec(first, second), w.machines...))
		w.requireWarned("the old servers are empty", "n1", "n2", "n3")
		items := w.fill(w.n(1), "key", 100, "v")

		w.must(w.reloadWarmFrom(spec(second, first), w.machines...))
		w.requireWarned("wrong hash", "n1", "n2", "n3")
		move{world: w}.want(w.n(1).addr(clientPort), takeOverCommand, "wrong hash")

		w.must(w.reloadWarmFrom(spec(first, second), w.machines...))
		w.requireWarned("hash")
		w.must(w.have(items, "v"))
		second.Kill()
		time.Sleep(6 * time.Second)
		w.requireWarned("cannot be written: "+second.String(), "n1", "n2", "n3")
	})
}

// With a consistent hash, most keys are still where such a list says.
func TestSimOneServerTooManyIsReported(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3}, func(w *world) {
		var servers []string
		for range 8 {
			servers = append(servers, w.newServer(simcache.Options{}).String())
		}
		spec := func(n int) string { return "memcached://" + strings.Join(servers[:n], ",") + "?hash=pymemcache" }
		w.must(w.reloadWarmFrom(spec(7), w.machines...))
		w.fill(w.n(1), "key", 200, "v")
		w.must(w.reloadWarmFrom(spec(8), w.machines...))
		w.requireWarned("may differ from the clients' list", "n1", "n2", "n3")
		w.takeOver(w.n(1), clientPort) // the keys may as well be left over from a former list
	})
}

// With a consistent hash, all keys of the listed servers are where such a list says.
func TestSimMissingServerIsReported(t *testing.T) {
	for _, hash := range []string{"ketama", "pymemcache"} {
		t.Run(hash, func(t *testing.T) {
			simulate(t, shape{level: linearizable, controllers: 3}, func(w *world) {
				var servers []string
				for range 3 {
					servers = append(servers, w.newServer(simcache.Options{}).String())
				}
				spec := func(n int) string { return "memcached://" + strings.Join(servers[:n], ",") + "?hash=" + hash }
				w.must(w.reloadWarmFrom(spec(3), w.machines...))
				w.pour(w.n(1), keys("key", 1500), "v", 100, time.Millisecond)
				for _, listed := range []int{1, 2} {
					w.must(w.reloadWarmFrom(spec(listed), w.machines...))
					w.requireWarned("lacks a server", "n1", "n2", "n3")
					move{world: w}.want(w.n(1).addr(clientPort), takeOverCommand, "lacks a server")
				}
				w.must(w.reloadWarmFrom(spec(3), w.machines...))
				w.requireWarned("lacks a server")
				w.takeOver(w.n(1), clientPort)
			})
		})
	}
}

// A controller is killed as the first one holds its commands, or while the list is being stored.
func TestSimKillDuringATakeover(t *testing.T) {
	for name, victim := range map[string]int{"coordinator": 1, "peer": 2} {
		for _, after := range []time.Duration{0, 6 * time.Millisecond} {
			t.Run(fmt.Sprint(name, " after ", after), func(t *testing.T) {
				movingAt(t, []int{clientPort}, moveLevels, func(m move) {
					m.begin()
					time.Sleep(10 * time.Second)
					stop := m.count(m.at(1), m.at(2), m.at(3))
					time.Sleep(time.Second)
					var operator sync.WaitGroup
					operator.Go(func() { m.answer(m.at(1), "delete attune:take-over:force\r\n") })
					m.awaitMessage(holdMessage)
					time.Sleep(after)
					m.kill(m.n(victim))
					time.Sleep(4 * time.Second)
					m.start(m.n(victim))
					m.awaitHealthy()
					operator.Wait()
					if m.stats(m.n(3))["old_fleet_passes"] != "" { // only the coordinator had held
						m.takeOver(m.n(3), m.port)
					}
					m.requireWarned("run attune import")
					stop()
				})
			})
		}
	}
}

// n3 never hears from the coordinator that it is to hold, and passes commands until n2 stands in.
func TestSimPeerFinishesAnAbandonedTakeover(t *testing.T) {
	movingAt(t, []int{clientPort}, moveLevels, func(m move) {
		m.begin()
		time.Sleep(10 * time.Second)
		stop := m.count(m.at(2), m.at(3))
		m.net.SetDistance(func(from, to netip.Addr) time.Duration {
			if from == m.n(1).ip && to == m.n(3).ip {
				return 100 * time.Millisecond
			}
			return 0
		})
		var operator sync.WaitGroup
		operator.Go(func() { m.answer(m.at(1), "delete attune:take-over:force\r\n") })
		m.awaitMessage(holdMessage)
		time.Sleep(10 * time.Millisecond)
		m.cut(m.n(1), m.n(3))
		m.kill(m.n(1))
		operator.Wait()
		m.awaitMessage("the controller that has begun the takeover has not finished it; this one does")
		time.Sleep(10 * time.Second)
		if m.stats(m.n(3))["old_fleet_passes"] != "" {
			m.t.Error("n3 still passes commands")
		}
		stop()
	})
}

// Proxies number their writes until they learn of warm-from, and again when it is removed.
func TestSimMoveBehindProxiesExecutesNoWriteTwice(t *testing.T) {
	moving(t, moveLevels[:1], func(m move) {
		proxies := m.startProxiesTo(m.port, client.Access{})
		time.Sleep(2 * time.Second)
		m.must(m.reloadWarmFrom(m.spec, m.n(1), m.n(2)))
		stop := m.count(proxies[0].Addr, proxies[1].Addr, proxies[2].Addr)
		time.Sleep(time.Second)
		m.want(m.at(1), m.numbered(m.n(1), "incr repeated 1\r\n"), failure.NoReceipt.Error())
		m.begin()
		m.takeOver(m.n(1), m.port)
		time.Sleep(time.Second) // until all counters are fetched
		m.must(m.reloadWarmFrom("", m.machines...))
		if failed := stop(); failed > 0 {
			m.t.Errorf("%d commands have failed", failed)
		}
	})
}

func TestSimDebtsArePaidAtTheOldServer(t *testing.T) { moving(t, moveLevels[:1], move.payDebts) }

func TestSimDebtsArePaidAtEveryKindOfOldServer(t *testing.T) {
	for name, o := range map[string]simcache.Options{
		"without cas":        {NoCAS: true},
		"1.6.9":              {Release: "1.6.9"},
		"1.6.12":             {Release: "1.6.12"},
		"1.6.12 without cas": {Release: "1.6.12", NoCAS: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, shape{level: linearizable, controllers: 3}, func(w *world) {
				old := w.newServer(o)
				move{world: w, old: old, spec: "memcached://" + old.String(), port: clientPort}.payDebts()
			})
		})
	}
}

// payDebts checks that a payment removes an old value, leaves a newer one, and ends while the old server is down.
func (m move) payDebts() {
	m.begin()
	proxy := m.startProxiesTo(m.port, client.Access{})[0]
	m.old.Set("outdated", "old")
	time.Sleep(5 * time.Second)
	mend := m.cutOffProxies()
	time.Sleep(3 * time.Second)
	m.failAll(m.pipelineTo(proxy), "delete %s\r\n", []string{"outdated", "rewritten"})
	m.old.Set("rewritten", "new")
	mend()
	time.Sleep(10 * time.Second)
	m.want(m.old.String(), "get outdated\r\n", "END")
	m.want(proxy.Addr, "get rewritten\r\n", "new")

	m.old.Kill()
	m.failAll(m.pipelineTo(proxy), "delete %s\r\n", []string{"unreachable"})
	time.Sleep(5 * time.Second)
	m.want(proxy.Addr, "get unreachable\r\n", "END")
}

func TestSimNoTakeoverFromAServerThatIsTooOld(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3}, func(w *world) {
		m := move{world: w, old: w.newServer(simcache.Options{Release: "1.5.22"}), port: clientPort}
		m.old.Set("k", "v")
		m.spec = "memcached://" + m.old.String()
		m.begin()
		w.requireWarned("it is memcached 1.5.22", "n1", "n2", "n3")
		m.want(m.at(1), takeOverCommand, "it is memcached 1.5.22")
		m.want(m.at(1), "delete attune:take-over:force\r\n", "it is memcached 1.5.22")
		w.requireWarned("commands are passed", "n1", "n2", "n3")
	})
}

func TestSimMoveFromEveryRelease(t *testing.T) {
	for _, release := range simcache.Releases {
		t.Run(release, func(t *testing.T) {
			simulate(t, shape{level: linearizable, controllers: 3}, func(w *world) {
				m := move{world: w, old: w.newServer(simcache.Options{Release: release}), port: clientPort}
				m.old.Set("before", "kept")
				m.spec = "memcached://" + m.old.String()
				m.begin()
				m.want(m.at(1), "set passed 0 0 9\r\nflush_all\r\n", "STORED")
				m.takeOver(m.n(1), m.port)
				m.want(m.at(2), "get before\r\n", "kept")
				m.want(m.at(3), "get passed\r\n", "flush_all")
			})
		})
	}
}
