package sim

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/transport/loan"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/replica/policy"
)

// In these scenarios, a proxy is often cut off just after a hit. It then learns of no recall, and answers from its cache for as
// long as its sublease lasts.

const longestLease = 500 * time.Millisecond

// lending returns a linearizable cluster with read leases of some length.
func lending(t *testing.T, lease time.Duration, s shape) shape {
	tune := s.tune
	s.level, s.seed = linearizable, setting(t, "ATTUNE_SIM_FIRST", 0)
	s.tune = func(c *controller.Config) {
		c.ReadLease = lease
		if tune != nil {
			tune(c)
		}
	}
	return s
}

// simulateLending runs a test on three controllers that lend, with one shard and with several.
func simulateLending(t *testing.T, lease time.Duration, s shape, test func(w *world)) {
	inParallel(t)
	for name, shards := range map[string]int{"one shard": 0, "shards": 2} {
		s := lending(t, lease, s)
		s.controllers, s.shards = 3, shards
		t.Run(name, func(t *testing.T) {
			simulate(t, s, func(w *world) {
				time.Sleep(5 * time.Second) // until the preferred replicas lead
				test(w)
			})
		})
	}
}

// lender returns the controller that has lent most.
func (w *world) lender() (most *machine) {
	lent := 0
	for _, m := range w.running() {
		if n := w.metric(m, "attune_loans_total", "lent"); n > lent {
			most, lent = m, n
		}
	}
	return most
}

func withPebble(c *controller.Config) { c.Backend = "pebble://" + c.DataDir + "/pebble" }

// A write returns only when no copy can be used, whether the proxies confirm their recalls or not.
func TestSimCacheFollowsEveryChange(t *testing.T) {
	changes := []struct{ was, command, reply, is string }{
		{"old", "set KEY 0 0 3\r\nnew\r\n", "STORED\r\n", "new"},
		{"", "add KEY 0 0 3\r\nnew\r\n", "STORED\r\n", "new"},
		{"old", "append KEY 0 0 2\r\ner\r\n", "STORED\r\n", "older"},
		{"1", "incr KEY 1\r\n", "2\r\n", "2"},
		{"old", "delete KEY\r\n", "DELETED\r\n", ""},
		{"old", "touch KEY -1\r\n", "TOUCHED\r\n", ""},
		{"old", "mg KEY T-1\r\n", "HD\r\n", ""},
		{"old", "flush_prefix KEY\r\n", "OK\r\n", ""},
		{"old", "flush_all\r\n", "OK\r\n", ""},
	}
	for name, s := range map[string]shape{
		"embedded": {controllers: 3},
		"shards":   {controllers: 4, shards: 4},
		"servers":  {controllers: 3, serversEach: 1},
		"pebble":   {controllers: 3, durable: true, tune: withPebble},
		"fallback": {controllers: 3, keyspaces: "k shards=1 fallback=local"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, lending(t, advisedLease, s), func(w *world) {
				time.Sleep(5 * time.Second) // until the preferred replicas lead
				prompt := w.startCachingProxy(nil)
				for i, change := range changes {
					key, deaf := fmt.Sprint("k", i), w.startCachingProxy(nil)
					if change.was != "" {
						w.say(w.n(1), setOf(key, change.was), "STORED\r\n")
					}
					get, atPrompt, atDeaf := "get "+key+"\r\n", prompt.connect(), deaf.connect()
					prompt.warm(atPrompt, get, hit(key, change.was))
					deaf.warm(atDeaf, get, hit(key, change.was))
					prompt.warm(atPrompt, get, hit(key, change.was))
					deaf.cutOff()
					w.say(w.n(1+i%3), strings.ReplaceAll(change.command, "KEY", key), change.reply)
					w.healSoon()
					for range 3 { // a get renews a sublease that has lapsed
						w.must(atDeaf.ask(get, hit(key, change.is)))
						w.must(atPrompt.ask(get, hit(key, change.is)))
						time.Sleep(briskly)
					}
					deaf.kill()
				}
			})
		})
	}
}

func TestSimCacheIsExactInEveryDialect(t *testing.T) {
	simulateLending(t, advisedLease, shape{}, func(w *world) {
		own, other := w.startCachingProxy(nil), w.startCachingProxy(nil)
		for i, speak := range []dialect{speakText, speakMeta, speakBinary} {
			key, writer, reader := fmt.Sprint("k", i), own.connect(), other.connect()
			say := func(c *pipeline, value string) string {
				reply, failed, err := speak(c, key, value)
				if failed || err != nil {
					w.t.Fatal(reply, err)
				}
				return reply
			}
			for _, value := range []string{"value1", "value2", "value3"} {
				say(writer, value)
				read := func(c *pipeline) {
					if got := say(c, ""); got != value {
						w.t.Fatalf("%s is %q after %q", key, got, value)
					}
				}
				read(reader)
				if !own.warms(5*loan.Rest, func() { read(writer) }) || !other.warms(5*loan.Rest, func() { read(reader) }) {
					w.t.Fatalf("%s is not cached", key)
				}
				read(writer)
			}
		}
		c := own.borrowed("quiet")
		w.must(c.ask("set quiet 0 0 3 noreply\r\nnew\r\nget quiet\r\n", hit("quiet", "new")))
	})
}

func TestSimStaleItemIsNotCached(t *testing.T) {
	simulateLending(t, advisedLease, shape{}, func(w *world) {
		p := w.startCachingProxy(nil)
		c := p.borrowed("k")
		p.warm(c, "mg k v\r\n", "VA 3\r\nold\r\n")
		p.cutOff()
		w.say(w.n(1), "md k I\r\n", "HD\r\n")
		w.healSoon()
		w.must(c.ask("mg k v\r\n", "VA 3 X W\r\nold\r\n"))
		if p.warms(4*loan.Rest, func() { w.must(c.ask("mg k v\r\n", "VA 3 Z X\r\nold\r\n")) }) {
			w.t.Error("a stale item is cached")
		}
	})
}

// The proxy has the slowest clock that is allowed, and the copies are made after the end of their items was set.
func TestSimCopyEndsWithItsItem(t *testing.T) {
	for name, c := range map[string]struct{ command, reply string }{
		"TTL":           {"set k 0 6 3\r\nold\r\n", "STORED\r\n"},
		"touch":         {"touch k 6\r\n", "TOUCHED\r\n"},
		"delayed flush": {"flush_all 6\r\n", "OK\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			simulateLending(t, longestLease, shape{}, func(w *world) {
				p := w.startCachingProxy(func(o *proxy.Options) {
					o.LeaseClock = func() time.Duration { return time.Hour + time.Since(runBegins)*84/100 }
				})
				begin := func() *pipeline {
					reader := p.borrowed("k")
					time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
					w.say(w.n(1), c.command, c.reply)
					return reader
				}
				awaitEnd := func() {
					for w.do(w.n(1), history.Op{Kind: history.Get, Key: "k"}).Status != history.Miss {
						time.Sleep(briskly / 4)
					}
				}
				begin()
				life := took(awaitEnd) // of an item that is not lent again
				reader := begin()
				ends := time.Now().Add(life)
				p.warm(reader, "get k\r\n", hit("k", "old"))
				for ; time.Until(ends) > longestLease/3; time.Sleep(briskly) {
					w.must(reader.ask("get k\r\n", hit("k", "old")))
				}
				p.cutOff()
				awaitEnd()
				if late := time.Since(ends); late > loan.WithMargin(longestLease) {
					w.t.Errorf("the item has ended %v late", late)
				}
				w.healSoon()
				w.must(reader.ask("get k\r\n", hit("k", "")))
			})
		})
	}
}

// The recall is lost with the connection, and the proxy does not notice that before the next read.
func TestSimCopyEndsWithItsConnection(t *testing.T) {
	for name, end := range map[string]func(w *world, p *cachingProxy){
		"it is reset": func(w *world, p *cachingProxy) {
			w.freeze(p.machine)
			w.resetConnections(p.machine)
		},
		"the leader is killed": func(w *world, _ *cachingProxy) { w.kill(w.lender()) },
		"the leader stops":     func(w *world, _ *cachingProxy) { w.terminate(w.lender()) },
		"the leader restarts": func(w *world, _ *cachingProxy) {
			leader := w.lender()
			w.kill(leader)
			w.start(leader)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateLending(t, longestLease, shape{durable: true}, func(w *world) {
				p := w.startCachingProxy(nil)
				c := p.borrowed("k")
				other := w.bystander(w.lender())
				p.cutOff()
				end(w, p)
				time.Sleep(briskly)
				w.setSoon(other, "k", "new")
				p.mend()
				w.healSoon()
				w.must(c.ask("get k\r\n", hit("k", "new")))
				p.warm(c, "get k\r\n", hit("k", "new"))
			})
		})
	}
}

// setSoon returns as soon as a controller has stored a value.
func (w *world) setSoon(m *machine, key, value string) {
	for end := time.Now().Add(patience); w.do(m, history.Op{Kind: history.Set, Key: key, Value: value}).Status != history.Stored; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			w.t.Fatalf("%v does not store %s", m, key)
		}
	}
}

// Writes take 60 ms, and begin at all times around the one at which the proxy first asks for their keys.
func TestSimFillRacesNoWrite(t *testing.T) {
	simulateLending(t, longestLease, shape{}, func(w *world) {
		p := w.startCachingProxy(nil)
		all := w.fill(w.n(1), "k", 40, "old")
		p.borrowed("first") // so the pipe is open
		w.net.SetDistance(func(from, to netip.Addr) time.Duration {
			if from == p.ip || to == p.ip {
				return 0
			}
			return 30 * time.Millisecond
		})
		c, began := p.connect(), time.Now()
		for i, key := range all {
			time.AfterFunc(loan.Rest+time.Duration(i-10)*briskly, func() { w.do(w.n(1), history.Op{Kind: history.Set, Key: key, Value: "new"}) })
		}
		get, now := "get "+strings.Join(all, " ")+"\r\n", ""
		for ; time.Since(began) < 3*loan.Rest; time.Sleep(briskly) {
			_, _, err := c.exchangeLines(get, "END\r\n")
			w.must(err)
		}
		for _, key := range all {
			now += strings.TrimSuffix(hit(key, "new"), "END\r\n")
			w.must(c.ask("get "+key+"\r\n", hit(key, "new")))
		}
		p.warm(c, get, now+"END\r\n")
	})
}

// Without data-dir, the new cluster knows nothing of the loans of the former one.
func TestSimNewClusterOutlastsSubleases(t *testing.T) {
	simulateLending(t, longestLease, shape{}, func(w *world) {
		p := w.startCachingProxy(nil)
		c := p.borrowed("k")
		p.cutOff()
		w.kill(w.machines...)
		w.start(w.machines...)
		w.setSoon(w.n(1), "k", "new")
		w.healSoon()
		p.warm(c, "get k\r\n", hit("k", "new"))
	})
}

// cutovers each begin to move the keys with the prefix k: to other shards.
var cutovers = []struct {
	change        config.Change
	shards, steps int
	begin         func(w *world) error
}{
	{config.Resharding, 1, reshardSteps, func(w *world) error { return w.reshard(w.n(1), 2, 3) }},
	{config.Migration, 2, migrationSteps, beginMigration},
}

func beginMigration(w *world) error {
	_, err := w.command(w.n(1), "/keyspaces", "evict", "1", "action", "set", "prefix", "k:", "option", "shards=1")
	return err
}

// The new shard has no ledger, so its writes recall nothing.
func TestSimCopyEndsAtACutover(t *testing.T) {
	for _, cutover := range cutovers {
		for name, fault := range map[string]func(w *world, p *cachingProxy, lender *machine){
			"no fault":                            func(*world, *cachingProxy, *machine) {},
			"the proxy is cut off":                func(_ *world, p *cachingProxy, _ *machine) { p.cutOff() },
			"the lender is cut off":               func(w *world, _ *cachingProxy, lender *machine) { w.partition(lender) },
			"the lender is cut off from one peer": func(w *world, _ *cachingProxy, lender *machine) { w.breakLink(lender, w.bystander(lender)) },
		} {
			for _, step := range []int{cutover.steps / 3, cutover.steps - 1} {
				t.Run(fmt.Sprintf("%v/%s after step %d", cutover.change, name, step), func(t *testing.T) {
					simulate(t, lending(t, longestLease, shape{controllers: 3, shards: cutover.shards}), func(w *world) {
						time.Sleep(5 * time.Second) // until the preferred replicas lead
						p := w.startCachingProxy(nil)
						w.requireFreshAcross(p, func(lender *machine) {
							reached := w.atStep(cutover.change, step)
							w.must(cutover.begin(w))
							<-reached
							fault(w, p, lender)
						})
					})
				})
			}
		}
	}
}

// requireFreshAcross has the proxy read a lent key during a change. That key is overwritten as soon as it has moved, if it does.
func (w *world) requireFreshAcross(p *cachingProxy, change func(lender *machine)) {
	const key = "k:0"
	l := &restingLoad{w: w}
	l.recorder.Begin()
	var reading context.Context
	reading, l.cancel = context.WithCancel(w.t.Context())
	l.recorder.Do(w.target(w.n(1)), history.Op{Kind: history.Set, Key: key, Value: "old;"})
	p.warm(p.connect(), "get "+key+"\r\n", hit(key, "old;"))
	l.working.Go(func() { l.read(reading, p.target(), key) })
	lender := w.lender()
	change(lender)
	hasMoved := func() bool {
		return w.journal.count(adoptedMessage)+w.journal.count("the keys of a keyspace have migrated") > 0
	}
	for end := time.Now().Add(4 * time.Second); !hasMoved() && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
	w.journal.note("the keys have moved: %v", hasMoved())
	for _, m := range w.except(lender) {
		l.working.Go(func() { l.recorder.Do(w.target(m), history.Op{Kind: history.Set, Key: key, Value: m.name + ";"}) })
	}
	time.Sleep(2 * time.Second)
	w.heal()
	w.awaitHealthy()
	l.finish(nil)
	w.say(w.n(1), setOf(key, "new"), "STORED\r\n")
	p.warm(p.connect(), "get "+key+"\r\n", hit(key, "new"))
}

func TestSimPausedProxyDelaysItsKeysOnce(t *testing.T) {
	simulateLending(t, longestLease, shape{}, func(w *world) {
		const prompt = 10 * time.Millisecond
		paused, other := w.startCachingProxy(nil), w.startCachingProxy(nil)
		atOther := other.borrowed("{k}others")
		paused.borrowed("{k}later")
		c := paused.borrowed("{k}first")
		other.warm(atOther, "get {k}others\r\n", hit("{k}others", "old"))
		follower := w.bystander(w.lender()) // which forwards the writes of its clients together
		w.freeze(paused.machine)
		set := func(key string) time.Duration {
			return took(func() { w.say(follower, setOf(key, "new"), "STORED\r\n") })
		}
		first := make(chan time.Duration)
		go func() { first <- set("{k}first") }()
		time.Sleep(time.Millisecond)
		if unlent, others := set("{k}unlent"), set("{k}others"); max(unlent, others) > prompt {
			w.t.Errorf("the sets of other keys have taken %v and %v", unlent, others)
		}
		// The leader's clock may be slow, too, and it looks every 10 ms.
		if waited := <-first; waited < longestLease/10 || waited > loan.WithMargin(loan.WithMargin(longestLease))+prompt {
			w.t.Errorf("the first set has taken %v", waited)
		}
		if again, later := set("{k}first"), set("{k}later"); max(again, later) > prompt {
			w.t.Errorf("further sets have taken %v and %v", again, later)
		}
		paused.mend()
		paused.warm(c, "get {k}first\r\nget {k}later\r\n", hit("{k}first", "new")+hit("{k}later", "new"))
	})
}

// The leader decides other writes during a recall, but not later ones of the same connection.
func TestSimRecallKeepsTheOrderOfAPipeline(t *testing.T) {
	simulateLending(t, longestLease, shape{}, func(w *world) {
		for i, m := range w.machines {
			lent, later := fmt.Sprint("{k}lent", i), keys(fmt.Sprint("{k}later", i, "-"), 1500)
			p := w.startCachingProxy(nil)
			p.borrowed(lent)
			w.freeze(p.machine)
			writer, written := w.pipeline(m), make(chan error)
			go func() {
				written <- writer.ask(setOf(lent, "new")+setsOf(later, 2000), strings.Repeat("STORED\r\n", 1+len(later)))
			}()
			time.Sleep(longestLease / 4)
			read, err := history.ReadAll(w.target(m), later)
			w.must(err)
			if early := having(history.Hit, read); len(early) > 0 {
				w.t.Errorf("%d sets at %v have overtaken that of the lent key", len(early), m)
			}
			w.must(<-written)
			p.kill()
		}
	})
}

// No write waits for a lease when the lender hands over in order.
func TestSimHandoverWaitsForNoSublease(t *testing.T) {
	for name, handOver := range map[string]func(w *world, from, to *machine){
		"stop":     func(w *world, from, _ *machine) { w.terminate(from) },
		"transfer": (*world).handOverAll,
		"reload":   func(w *world, from, _ *machine) { w.setReadLease(from, advisedLease) },
	} {
		t.Run(name, func(t *testing.T) {
			simulateLending(t, longestLease, shape{durable: true}, func(w *world) {
				p := w.startCachingProxy(nil)
				c := p.borrowed("{k}")
				lender := w.lender()
				other := w.bystander(lender)
				handOver(w, lender, other)
				for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(briskly) {
					if waited := took(func() { w.say(other, setOf("{k}other", "v"), "STORED\r\n") }); waited > longestLease/5 {
						w.t.Errorf("a set has taken %v", waited)
					}
					w.must(c.ask("get {k}\r\n", hit("{k}", "old")))
				}
				w.say(other, setOf("{k}", "new"), "STORED\r\n")
				p.warm(c, "get {k}\r\n", hit("{k}", "new"))
			})
		})
	}
}

// The set fails in the proxy, so the leader recalls nothing.
func TestSimCacheHidesAKeyWhoseRemovalIsOwed(t *testing.T) {
	simulateLending(t, longestLease, shape{}, func(w *world) {
		p := w.startCachingProxy(func(o *proxy.Options) { o.Memory = 128 << 10 })
		c := p.borrowed("k")
		p.cutOff()
		if line := c.firstLine(setOf("k", strings.Repeat("v", 200<<10))); !strings.HasPrefix(line, "SERVER_ERROR") {
			w.t.Fatalf("the set gets %q", line)
		}
		if c.readsOld("k") {
			w.t.Error("the old value is read after the set has failed")
		}
		w.heal()
		w.awaitValues([]string{"k"}, "")
	})
}

// No controller sees the reads of these items, until a flood has replaced all others several times.
func TestSimLentItemsSurviveAFlood(t *testing.T) {
	for _, eviction := range []policy.Eviction{policy.LRU, policy.Adaptive} {
		t.Run(fmt.Sprint(eviction), func(t *testing.T) {
			const limit, size = 8 << 20, 20_000
			tune := func(c *controller.Config) { c.MemoryLimit, c.Eviction = limit, eviction }
			simulate(t, lending(t, advisedLease, shape{controllers: 3, tune: tune}), func(w *world) {
				hot, cold := w.fill(w.n(1), "hot", 20, "old"), w.fill(w.n(1), "cold", 20, "old")
				get, all := "get "+strings.Join(hot, " ")+"\r\n", ""
				for _, key := range hot {
					all += strings.TrimSuffix(hit(key, "old"), "END\r\n")
				}
				p := w.startCachingProxy(nil)
				reader, writer := p.connect(), w.pipeline(w.n(1))
				p.warm(reader, get, all+"END\r\n")
				flood := keys("flood", 3*limit/size)
				for _, key := range flood {
					w.must(writer.ask(setOf(key, strings.Repeat("f", size)), "STORED\r\n"))
					w.must(reader.ask(get, all+"END\r\n"))
					time.Sleep(briskly)
				}
				w.must(w.have(hot, "old"))
				evicted := having(history.Miss, w.doAll(w.n(1), history.Get, append(cold, flood[:20]...), ""))
				if hits := p.hits(); hits < len(flood)*len(hot)/2 || len(evicted) < 10 {
					w.t.Errorf("there were %d hits, and %d old items were evicted", hits, len(evicted))
				}
			})
		})
	}
}

func TestSimLedgerReturnsItsMemory(t *testing.T) {
	for name, end := range map[string]func(w *world, p *cachingProxy){
		"the proxy is killed":   func(_ *world, p *cachingProxy) { p.kill() },
		"the items are flushed": func(w *world, _ *cachingProxy) { w.say(w.n(1), "flush_all\r\n", "OK\r\n") },
		"leases are turned off": func(w *world, _ *cachingProxy) { w.setReadLease(w.lender(), 0) },
		"the shard is replaced": func(w *world, _ *cachingProxy) { w.must(w.reshard(w.n(1), 2, 3)) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, lending(t, advisedLease, shape{controllers: 3, shards: 1}), func(w *world) {
				p := w.startCachingProxy(nil)
				p.warm(p.borrowed("k"), "get absent\r\n", "END\r\n")
				lender := w.lender()
				isEmpty := func() error {
					if bytes := w.metric(lender, "attune_ledger_bytes", ""); bytes != 0 {
						return fmt.Errorf("it has %d bytes", bytes)
					}
					return nil
				}
				if isEmpty() == nil {
					w.t.Error("the loans take no memory")
				}
				end(w, p)
				for range 7 {
					if isEmpty() != nil {
						time.Sleep(10 * time.Second)
					}
				}
				w.must(isEmpty())
			})
		})
	}
}
