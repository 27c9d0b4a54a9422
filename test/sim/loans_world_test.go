package sim

import (
	"context"
	"fmt"
	"net"
	"net/http/httptest"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/transport/loan"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/simnet"
)

const proxyPort = 11211

// cachingProxy is a proxy with a cache. It has a machine and a clock of its own, so faults can strike it alone.
type cachingProxy struct {
	*machine
	w       *world
	tune    func(*proxy.Options) // may be nil
	program *proxy.Proxy
}

// startCachingProxy starts one on a new machine, and waits until it is ready. tune may be nil.
func (w *world) startCachingProxy(tune func(*proxy.Options)) *cachingProxy {
	w.cachingProxies++
	ip := netip.AddrFrom4([4]byte{127, 9, 2, 100 + w.cachingProxies}) // its group must be that of no controller
	p := &cachingProxy{machine: &machine{name: fmt.Sprint("p", w.cachingProxies), ip: ip}, w: w, tune: tune}
	p.start()
	w.t.Cleanup(p.kill)
	w.await("the proxy is ready", p.program.Ready)
	return p
}

func (p *cachingProxy) start() {
	w := p.w
	w.journal.note("start %v", p)
	ctx, cancel := context.WithCancel(context.Background())
	p.process = &process{host: w.net.Server(p.ip), cancel: cancel}
	listener, err := p.process.host.Listen(p.addr(proxyPort))
	w.must(err)
	port := proxy.Port{Listeners: []net.Listener{listener}}
	for _, m := range w.machines {
		port.Controllers = append(port.Controllers, m.addr(clientPort))
	}
	o := proxy.Options{
		Ports: []proxy.Port{port}, MaxConns: 1000, Memory: 64 << 20, Cache: 16 << 20, LeaseClock: w.leaseClock(p.machine),
		Net: p.process.host, IsLocal: func(string) bool { return false }, Log: zap.NewNop(),
	}
	if p.tune != nil {
		p.tune(&o)
	}
	program := proxy.New(o)
	p.program = program
	w.tasks.Go(func() {
		if enterGroup != nil {
			enterGroup(p.group())
		}
		program.Serve(ctx)
	})
}

// kill is SIGKILL, unless the proxy does not run.
func (p *cachingProxy) kill() {
	if p.process == nil {
		return
	}
	p.w.journal.note("kill %v", p)
	p.process.host.Kill()
	p.setFrozen(false)
	p.process.cancel()
	p.process = nil
}

// cutOff drops all that the proxy and the controllers send each other, until the world heals.
func (p *cachingProxy) cutOff() {
	p.w.journal.note("cut off %v", p)
	for _, m := range p.w.machines {
		p.w.net.Cut(p.ip, m.ip)
		p.w.net.Cut(m.ip, p.ip)
	}
}

// mend resumes or starts the proxy.
func (p *cachingProxy) mend() {
	if p.process == nil {
		p.start()
	}
	p.setFrozen(false)
}

func (p *cachingProxy) target() history.Target {
	return history.Target{Name: p.name, Addr: p.addr(proxyPort), Dialer: p.w.client}
}

func (p *cachingProxy) connect() *pipeline { return p.w.pipelineTo(p.target()) }

// hits returns how many keys the last process of the proxy has read from its cache.
func (p *cachingProxy) hits() int {
	page := httptest.NewRecorder()
	p.program.Handler().ServeHTTP(page, httptest.NewRequest("GET", "/metrics", nil))
	_, rest, _ := strings.Cut(page.Body.String(), "\nattune_proxy_cache_hits_total ")
	number, _, _ := strings.Cut(rest, "\n")
	hits, err := strconv.ParseFloat(number, 64)
	p.w.must(err)
	return int(hits)
}

// warms repeats a read for some time, and reports whether it has come to be answered from the cache.
func (p *cachingProxy) warms(within time.Duration, read func()) bool {
	for end := time.Now().Add(within); time.Now().Before(end); time.Sleep(briskly) {
		began := time.Now()
		read()
		if time.Since(began) > 2*simnet.LocalDelay { // it has gone to a controller
			continue
		}
		before := p.hits()
		read()
		if p.hits() > before {
			return true
		}
	}
	return false
}

// warm repeats a command until its reply comes from the cache.
func (p *cachingProxy) warm(c *pipeline, command, reply string) {
	p.w.t.Helper()
	if !p.warms(15*loan.Rest, func() { p.w.must(c.ask(command, reply)) }) {
		p.w.t.Fatalf("%v does not answer %q from its cache", p, command)
	}
}

// hit returns the reply to a get of a key that has a value, or that has none if value is empty.
func hit(key, value string) string {
	if value == "" {
		return "END\r\n"
	}
	return fmt.Sprintf("VALUE %s 0 %d\r\n%s\r\nEND\r\n", key, len(value), value)
}

// setOf returns a set without a TTL.
func setOf(key, value string) string {
	return fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value)
}

// borrowed stores "old" under a key, and returns a connection on which the proxy has just read it from its cache.
func (p *cachingProxy) borrowed(key string) *pipeline {
	p.w.t.Helper()
	c := p.connect()
	p.w.must(c.ask(setOf(key, "old"), "STORED\r\n"))
	p.warm(c, "get "+key+"\r\n", hit(key, "old"))
	return c
}

// healSoon heals the world just after a command that is sent now has reached its proxy.
func (w *world) healSoon() { time.AfterFunc(time.Millisecond, w.net.Heal) }

// took returns how long a function takes.
func took(fn func()) time.Duration {
	began := time.Now()
	fn()
	return time.Since(began)
}
