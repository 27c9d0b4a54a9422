package sim

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/transport/loan"
	"github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/simcache"
)

// only makes a proxy use a single controller.
func only(m *machine) func(*proxy.Options) {
	return func(o *proxy.Options) { o.Ports[0].Controllers = []string{m.addr(clientPort)} }
}

func TestSimProxySaysWhyNothingIsLent(t *testing.T) {
	users := newAuthFile(t, "app:secret\n")
	for _, c := range []struct {
		reason string
		change func(*shape)                        // may be nil
		begin  func(w *world) func(*proxy.Options) // may be nil, and so may its result
		tune   func(*controller.Config)            // may be nil
	}{
		{reason: "read-lease is not set at a controller", tune: func(c *controller.Config) { c.ReadLease = 0 }},
		{reason: "a port with options for reads", tune: func(c *controller.Config) { c.Listen[0] += "?read=eventual" }},
		{reason: "while logins are optional", tune: users.use},
		{reason: "a single controller", change: func(s *shape) { s.controllers = 1 }},
		{reason: "a shard with one replica", change: func(s *shape) { s.shards, s.replicas = 2, 1 }},
		{reason: "some keys are eventual", change: func(s *shape) { s.keyspaces = "k shards=1 level=eventual" }},
		{reason: "while warm-from is set", begin: func(w *world) func(*proxy.Options) {
			w.must(w.reloadWarmFrom("memcached://"+w.newServer(simcache.Options{}).String(), w.machines...))
			return nil
		}},
		{reason: "none of those in the setting controllers leads", begin: func(w *world) func(*proxy.Options) { return only(w.nonLeader()) }},
		{reason: "the leader grants no sublease", begin: func(w *world) func(*proxy.Options) {
			leader := w.leader(w.machines...)
			for _, m := range w.except(leader) {
				w.setReadLease(m, 0)
			}
			return only(leader)
		}},
	} {
		t.Run(c.reason, func(t *testing.T) {
			s := lending(t, advisedLease, shape{controllers: 3, tune: c.tune})
			if c.change != nil {
				c.change(&s)
			}
			simulate(t, s, func(w *world) {
				var tune func(*proxy.Options)
				if c.begin != nil {
					tune = c.begin(w)
				}
				core, logs := observer.New(zap.WarnLevel)
				p := w.startCachingProxy(func(o *proxy.Options) {
					o.Log = zap.New(core)
					if tune != nil {
						tune(o)
					}
				})
				reader := p.connect()
				if p.warms(15*loan.Rest, func() { w.must(reader.ask("get k\r\n", hit("k", ""))) }) {
					w.t.Error("k is cached")
				}
				var reasons []string
				for _, line := range logs.FilterMessage("cache is set, but controllers do not lend").All() {
					reasons = append(reasons, fmt.Sprint(line.ContextMap()["reason"]))
				}
				if len(reasons) != 1 || !strings.Contains(reasons[0], c.reason) {
					w.t.Errorf("the proxy gives the reasons %q", reasons)
				}
			})
		})
	}
}

// The leader's lease lapses between rare reads, so it denies each request for a sublease. The proxy's gets go to a follower.
func TestSimCacheHitsAfterRareReads(t *testing.T) {
	for _, lease := range []time.Duration{advisedLease / 2, advisedLease} {
		t.Run(fmt.Sprint(lease), func(t *testing.T) {
			simulate(t, lending(t, lease, shape{controllers: 3}), func(w *world) {
				leader := w.leader(w.machines...)
				for _, first := range w.except(leader) {
					core, logs := observer.New(zap.WarnLevel)
					p := w.startCachingProxy(func(o *proxy.Options) {
						o.Log, o.Ports[0].Controllers = zap.New(core), []string{first.addr(clientPort), leader.addr(clientPort)}
					})
					c := p.borrowed("k")
					for range 20 {
						time.Sleep(loan.Rest)
						w.must(c.ask("get k\r\n", hit("k", "old")))
					}
					if !p.warms(loan.Rest, func() { w.must(c.ask("get k\r\n", hit("k", "old"))) }) || logs.Len() > 0 {
						w.t.Errorf("%v has no hits, or has logged %v", p, logs.All())
					}
					p.kill()
				}
			})
		})
	}
}

func TestSimLargeValueIsNotLent(t *testing.T) {
	simulate(t, lending(t, advisedLease, shape{controllers: 3}), func(w *world) {
		p := w.startCachingProxy(nil)
		c := p.connect()
		w.must(c.ask(setOf("fits", strings.Repeat("v", loan.MaxValue))+setOf("large", strings.Repeat("v", loan.MaxValue+1)), "STORED\r\nSTORED\r\n"))
		p.warm(c, "mg fits s\r\n", fmt.Sprintf("HD s%d\r\n", loan.MaxValue))
		isCached := p.warms(5*loan.Rest, func() { w.must(c.ask("mg large s\r\n", fmt.Sprintf("HD s%d\r\n", loan.MaxValue+1))) })
		if lent := w.metric(w.lender(), "attune_loans_total", "lent"); isCached || lent != 1 {
			w.t.Errorf("%d items were lent, and the large one is cached: %v", lent, isCached)
		}
	})
}

// A copy of its absence would turn the error into a miss.
func TestSimReservedKeyIsNotLent(t *testing.T) {
	simulate(t, lending(t, advisedLease, shape{controllers: 3}), func(w *world) {
		p := w.startCachingProxy(nil)
		c, get := p.borrowed("k"), "mg "+base64.StdEncoding.EncodeToString([]byte(shard.VersionKey))+" b v\r\n"
		for range 5 * loan.Rest / briskly {
			if line := c.firstLine(get); !strings.Contains(line, "permission denied") {
				w.t.Fatalf("the client gets %q", line)
			}
			time.Sleep(briskly)
		}
	})
}
