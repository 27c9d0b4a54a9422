package sim

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/protocol"
)

// countingClient increments counters of its own in pipelines, and knows which values they may have.
type countingClient struct {
	steadyClient
	keys []string
	// least and most bound the value of each counter. They differ after an unknown outcome.
	least, most []int
	failures    map[string][]string // the errors by key
	wrong       []string
}

// startCountingClients gives each proxy a client with counters whose keys begin with prefix.
func (w *world) startCountingClients(proxies []history.Target, prefix string, counters int) (all []*countingClient) {
	for i, at := range proxies {
		conn, err := w.client.Dial(w.t.Context(), at.Addr)
		w.must(err)
		p := &pipeline{conn, bufio.NewReader(conn)}
		c := &countingClient{keys: keys(fmt.Sprint(prefix, i, "-"), counters), failures: make(map[string][]string)}
		c.least, c.most = make([]int, counters), make([]int, counters)
		for _, key := range c.keys {
			w.must(p.ask("set "+key+" 0 0 1\r\n0\r\n", "STORED\r\n"))
		}
		ctx, stop := context.WithCancel(w.t.Context())
		c.stop, c.ended = stop, make(chan struct{})
		w.tasks.Go(func() {
			defer close(c.ended)
			defer conn.Close()
			for ctx.Err() == nil && c.broken == nil {
				c.broken = c.countOnce(p)
				time.Sleep(4 * briskly)
			}
		})
		all = append(all, c)
	}
	return all
}

// countOnce increments each counter in text, and then in meta. A large value between the two halves makes a controller
// execute them separately.
func (c *countingClient) countOnce(p *pipeline) error {
	var request strings.Builder
	for _, key := range c.keys {
		fmt.Fprintf(&request, "incr %s 1\r\n", key)
	}
	fmt.Fprintf(&request, "set %s-large 0 0 40000\r\n%s\r\n", c.keys[0], strings.Repeat("v", 40_000))
	for _, key := range c.keys {
		fmt.Fprintf(&request, "ma %s v\r\n", key)
	}
	began := time.Now()
	p.SetDeadline(began.Add(patience))
	if _, err := io.WriteString(p, request.String()); err != nil {
		return err
	}
	for i := range 2*len(c.keys) + 1 {
		line, err := p.replies.ReadString('\n')
		if strings.HasPrefix(line, "VA ") {
			line, err = p.replies.ReadString('\n')
		}
		if err != nil {
			return err
		}
		if counter := i % (len(c.keys) + 1); counter < len(c.keys) {
			c.check(counter, strings.TrimSpace(line))
		}
	}
	c.slowest = max(c.slowest, time.Since(began))
	return nil
}

// check compares the reply to an increment with the values that a counter may have.
func (c *countingClient) check(i int, reply string) {
	if text, failed := strings.CutPrefix(reply, "SERVER_ERROR "); failed {
		c.failures[c.keys[i]] = append(c.failures[c.keys[i]], text)
		if failure.OutcomeOf(text) == failure.Unknown {
			c.most[i]++
		}
		return
	}
	value, _ := strconv.Atoi(reply)
	if value <= c.least[i] || value > c.most[i]+1 {
		c.wrong = append(c.wrong, fmt.Sprintf("%s is %q after %d to %d", c.keys[i], reply, c.least[i], c.most[i]))
	}
	c.least[i], c.most[i] = value, max(value, c.most[i]+1)
}

// requireExact ends clients, and requires that none has lost an increment or counted one twice. Only the keys for which
// mayFail is true may have had errors.
func (w *world) requireExact(clients []*countingClient, mayFail func(key string) bool) {
	w.t.Helper()
	for _, c := range clients {
		c.finish()
		if c.broken != nil || len(c.wrong) > 0 {
			w.t.Errorf("a client counts wrongly: %.500q: %v", c.wrong[:min(len(c.wrong), 3)], c.broken)
		}
		for key, errors := range c.failures {
			if !mayFail(key) {
				w.t.Errorf("%s has failed %d times: %q", key, len(errors), errors[0])
				break
			}
		}
	}
}

func never(string) bool { return false }

func TestCountingClientNoticesEachWrongCount(t *testing.T) {
	const unknown, refused = "SERVER_ERROR timed out; the outcome is unknown", "SERVER_ERROR no quorum"
	for replies, wrong := range map[[3]string]bool{
		{"1", "2", "3"}: false, {"1", "3", "4"}: true, {"1", "1", "2"}: true,
		{"1", unknown, "2"}: false, {"1", unknown, "3"}: false, {"1", unknown, "4"}: true, {"1", refused, "3"}: true,
	} {
		c := &countingClient{keys: []string{"k"}, least: []int{0}, most: []int{0}, failures: make(map[string][]string)}
		for _, reply := range replies {
			c.check(0, reply)
		}
		if (len(c.wrong) > 0) != wrong {
			t.Errorf("%q: %q", replies, c.wrong)
		}
	}
}

const shopPort = 8001

var noReceipt = "SERVER_ERROR " + failure.NoReceipt.Error() + "\r\n"

// withShop gives each controller a port with a namespace, and a user for it.
func withShop(t *testing.T) func(*controller.Config) {
	users := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(users, []byte("anonymous\nshop:secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return func(c *controller.Config) {
		host, _, _ := strings.Cut(c.Listen[0], ":")
		c.Listen, c.AuthFile = append(c.Listen, fmt.Sprint(host, ":", shopPort, "?namespace=shop")), users
	}
}

// With one fault at a time, any error is a failure. ATTUNE_SIM_FIRST chooses the controller, the moment, and further details.
func TestSimProxyExecutesWritesOnce(t *testing.T) {
	seed := setting(t, "ATTUNE_SIM_FIRST", 0)
	layouts := map[string]shape{
		"one shard": {controllers: 3, durable: seed%2 == 0},
		"shards":    {controllers: 4, shards: 4, durable: true},
	}
	for layout, s := range layouts {
		for name, fault := range proxyFaults {
			if name == "disk full" && !s.durable {
				continue
			}
			t.Run(layout+", "+name, func(t *testing.T) {
				variant := seed/2 + uint64(len(name)+s.shards/4)
				s, shop := s, withShop(t)
				s.serversEach = int(variant / 2 % 2)
				s.tune = func(c *controller.Config) {
					shop(c)
					if variant%3 == 0 {
						c.ReadLease = advisedLease
					}
				}
				everyLevel(t, orderedLevels[variant%2:][:1], s, func(w *world) {
					harmed := w.machines[seed%uint64(len(w.machines))]
					if !w.sharded() && seed%3 == 0 {
						harmed = w.leader(w.machines...)
					}
					w.hideFault(func() func() { return fault(w, harmed) })
				})
			})
		}
	}
}

// The restart of a relay ends all connections between the proxies and the controllers, which keep running.
func TestSimProxyHidesTheRestartOfARelay(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 3, tune: withShop(t)}, func(w *world) {
		w.hideFault(func() func() {
			for range 8 { // so that some restart meets writes in flight
				for _, m := range w.machines {
					w.net.Reset(clientIP, m.ip)
				}
				time.Sleep(time.Second + w.between(0, 100*time.Millisecond))
			}
			return w.heal
		})
	})
}

// hideFault requires that no client of a proxy notices a fault.
func (w *world) hideFault(fault func() (mend func())) {
	w.hideFaultBehind(w.startProxies(), w.startProxiesTo(shopPort, client.Access{User: "shop", Password: "secret"}), fault)
}

// hideFaultBehind is hideFault for given proxies. The counting clients use shops.
func (w *world) hideFaultBehind(proxies, shops []history.Target, fault func() (mend func())) {
	l := (&load{w: w, proxies: proxies}).start(nil, 4*briskly, proxiedWorkloads)
	steady, counting := w.startSteadyClients(proxies), w.startCountingClients(shops, "count", 8)
	time.Sleep(time.Second + w.between(0, time.Second))
	mend := fault()
	time.Sleep(5 * time.Second)
	mend()
	w.awaitHealthy()
	for _, c := range steady {
		c.finish()
		if c.broken != nil || len(c.failedReads)+len(c.failedSets)+len(c.falseReads) > 0 || c.slowest >= 3*time.Second {
			w.t.Errorf("a client has noticed the fault: %+v", *c)
		}
	}
	w.requireExact(counting, never)
	w.noFailures(l.finish())
}

// The keys of an eventual keyspace have no receipts. That must not concern the others.
func TestSimProxyRepeatsWritesBesideAnEventualKeyspace(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 3, shards: 2, keyspaces: "cache: level=eventual"}, func(w *world) {
		w.net.SetQuality(5*time.Millisecond, 0)
		proxies := w.startProxies()
		ordered, cached := w.startCountingClients(proxies, "count", 8), w.startCountingClients(proxies, "cache:", 8)
		for _, m := range w.machines {
			time.Sleep(2 * time.Second)
			mend := proxyFaults["cut off from the proxies"](w, m)
			time.Sleep(2 * time.Second)
			mend()
		}
		time.Sleep(2 * time.Second)
		w.requireExact(ordered, never)
		w.requireExact(cached, func(string) bool { return true })
		w.say(w.n(1), w.numbered(w.n(1), "incr cache:0-0 1\r\n"), noReceipt)
	})
}

// The new shards lack the receipts of the old ones, so writes may fail. But none is executed twice.
func TestSimProxyCountsExactlyWhileACutoverIsInterrupted(t *testing.T) {
	changes := map[config.Change]struct {
		shards, holds, steps int
		begin                func(w *world) error
	}{
		config.Resharding: {1, reshardHolds, reshardSteps, func(w *world) error { return w.reshard(w.n(1), 2, 3) }},
		config.Migration:  {2, migrationHolds, migrationSteps, func(w *world) error { return w.setKeyspace(w.n(1), "count", "shards=2") }},
	}
	for change, c := range changes {
		for step := c.holds; step < c.steps; step++ {
			t.Run(fmt.Sprint(change, step), func(t *testing.T) {
				everyLevel(t, orderedLevels[:1], shape{controllers: 3, shards: c.shards, durable: true}, func(w *world) {
					w.net.SetQuality(5*time.Millisecond, 0)
					clients := w.startCountingClients(w.startProxies(), "count", 4)
					reached, begun := w.atStep(change, step), make(chan error, 1)
					go func() { begun <- c.begin(w) }()
					killed := <-reached
					w.kill(killed)
					time.Sleep(time.Second)
					w.start(killed)
					<-begun // it may have failed
					w.awaitHealthy()
					time.Sleep(time.Second)
					w.requireExact(clients, func(string) bool { return true })
				})
			})
		}
	}
}

// The response to the first attempt is lost, and the second attempt arrives after the keys have moved.
func TestSimRepeatedWriteIsRefusedAfterACutover(t *testing.T) {
	for name, c := range map[string]struct {
		shards int
		move   func(w *world)
	}{
		"resharding": {1, func(w *world) {
			w.must(w.reshard(w.n(1), 2, 3))
			w.awaitShards()
		}},
		"migration": {2, func(w *world) { w.must(w.setKeyspace(w.n(1), "count", "shards=2")) }},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels[:1], shape{controllers: 3, shards: c.shards}, func(w *world) {
				w.say(w.n(1), "set count 0 0 1\r\n0\r\n", "STORED\r\n")
				first, second := w.numbered(w.n(1), "incr count 1\r\n"), w.numbered(w.n(2), "incr count 1\r\n")
				w.say(w.n(1), first, "1\r\n")
				w.say(w.n(2), second, "1\r\n")
				time.Sleep(time.Second)
				if replayed, bytes := w.total("attune_replayed_writes_total", ""), w.total("attune_receipt_bytes", ""); replayed != 1 || bytes == 0 {
					w.t.Errorf("%d writes were replayed, and the receipts take %d bytes", replayed, bytes)
				}
				c.move(w)
				w.say(w.n(2), second, noReceipt)
				w.say(w.n(3), second, noReceipt) // its clock is another
				w.say(w.n(3), w.numbered(w.n(3), "incr count 1\r\n"), "2\r\n")
			})
		})
	}
}

// The receipts of a key stay valid for as long as it stays in its shard, whatever happens to the map.
func TestSimProxyRepeatsWritesWhoseKeysHaveNotMoved(t *testing.T) {
	for name, c := range map[string]struct{ prefix, option string }{
		"an option of their keyspace": {"count", "flush-all=exempt"},
		"an option of another":        {"lock:", "flush-all=exempt"},
		"a new keyspace":              {"other:", "flush-all=exempt"},
		"a migration of another":      {"lock:", "shards=2"},
	} {
		t.Run(name, func(t *testing.T) {
			s := shape{controllers: 3, shards: 2, durable: true, keyspaces: "count shards=1, lock: shards=1"}
			everyLevel(t, orderedLevels[:1], s, func(w *world) {
				w.net.SetQuality(5*time.Millisecond, 0)
				w.say(w.n(1), "set count 0 0 1\r\n0\r\n", "STORED\r\n")
				time.Sleep(time.Second)
				first, second := w.numbered(w.n(1), "incr count 1\r\n"), w.numbered(w.n(2), "incr count 1\r\n")
				w.say(w.n(1), first, "1\r\n")
				clients := w.startCountingClients(w.startProxies(), "count", 8)
				w.must(w.setKeyspace(w.n(1), c.prefix, c.option))
				w.kill(w.n(1))
				time.Sleep(4 * time.Second)
				w.say(w.n(2), second, "1\r\n")
				w.start(w.n(1))
				w.awaitHealthy()
				w.requireExact(clients, never)
			})
		})
	}
}

// The writes of the other shards are executed, once, and their clients get their results.
func TestSimProxyPassesOnTheLastingFailureOfAShard(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 5, shards: 5, replicas: 3, durable: true}, func(w *world) {
		clients := w.startCountingClients(w.startProxies(), "count", 200)
		time.Sleep(time.Second)
		dead := w.holders(w.firstShard())[:2]
		w.kill(dead...)
		time.Sleep(3 * time.Second)
		failing := make(map[string]bool)
		for _, c := range clients {
			for key, out := range w.doAll(w.n(1), history.Get, c.keys, "") {
				failing[key] = out.Status != history.Hit
			}
		}
		time.Sleep(10 * time.Second)
		w.start(dead...)
		w.awaitHealthy()
		time.Sleep(time.Second)
		w.requireExact(clients, func(key string) bool { return failing[key] })
		if failed := len(clients[0].failures); failed == 0 || failed == len(clients[0].keys) {
			w.t.Errorf("%d counters have failed", failed)
		}
	})
}

// The controller that is cut off says that it is ready, and has an older value.
func TestSimResumedConnectionNeverReadsBackwards(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint("shards=", shards), func(t *testing.T) {
			everyLevel(t, orderedLevels[1:], shape{controllers: 3, shards: shards}, func(w *world) {
				w.say(w.n(3), "set k 0 0 3\r\nold\r\nget k\r\n", "STORED\r\nVALUE k 0 3\r\nold\r\nEND\r\n")
				time.Sleep(time.Second)
				resumed, fresh := w.pipeline(w.n(3)), w.pipeline(w.n(3))
				w.must(resumed.ask("version resumes\r\n", "VERSION "+config.MemcachedVersion+"\r\n"))
				w.partition(w.n(3))
				w.await("the majority stores a value", func() error { return w.put(w.n(1), "k", "new") })
				w.must(fresh.ask("get k\r\n", "VALUE k 0 3\r\nold\r\nEND\r\n"))
				if reply, failed, err := speakText(resumed, "k", ""); !failed || err != nil {
					w.t.Errorf("a resumed connection gets %q: %v", reply, err)
				}
				w.heal()
				w.awaitHealthy()
				w.must(resumed.ask("get k\r\n", "VALUE k 0 3\r\nnew\r\nEND\r\n"))
				w.partition(w.n(3))
				w.must(resumed.ask("get k\r\n", "VALUE k 0 3\r\nnew\r\nEND\r\n"))
				w.heal()
			})
		})
	}
}

func TestSimResumedConnectionFallsBackIfTheOperatorSaysSo(t *testing.T) {
	s := shape{controllers: 3, tune: func(c *controller.Config) { c.Reads.Fallback = keyspace.Local }}
	everyLevel(t, orderedLevels[1:], s, func(w *world) {
		w.say(w.n(3), "set k 0 0 1\r\nv\r\nget k\r\n", "STORED\r\nVALUE k 0 1\r\nv\r\nEND\r\n")
		w.partition(w.n(3))
		w.say(w.n(3), "version resumes\r\nget k\r\n", "VERSION "+config.MemcachedVersion+"\r\nVALUE k 0 1\r\nv\r\nEND\r\n")
		w.heal()
	})
}

// numbered returns a write for m that was first sent now, as a proxy would send it. All have the same number.
func (w *world) numbered(m *machine, write string) string {
	p := w.pipeline(m)
	defer p.Close()
	_, err := io.WriteString(p, protocol.ReadinessCommand)
	w.must(err)
	line, err := p.replies.ReadBytes('\n')
	w.must(err)
	a, _ := protocol.ParseAnnouncement(line)
	n := protocol.Numbering{First: attune.WriteID{Slot: 7, Round: 1}, Bytes: uint32(len(write)), FirstSent: a.Clock, Repeat: true}
	return string(n.Append(nil, false)) + write
}
