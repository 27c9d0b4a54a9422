package proxy

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/pauses"
	"github.com/attunekv/attune/proxy/debt"
	"github.com/attunekv/attune/proxy/reload"
	"github.com/attunekv/attune/proxy/retry"
	"github.com/attunekv/attune/proxy/upstream"
)

// drainTimeout is how long a stopping proxy waits for the commands in flight, and for clients to take their responses.
const drainTimeout = 5 * time.Second

// New returns a proxy that does not accept connections yet.
func New(o Options) *Proxy {
	p := &Proxy{o: o, seed: cmp.Or(o.Former.Seed, rand.Uint64()), memory: memory{limit: o.Memory}, stopping: make(chan struct{})}
	p.stalls = pauses.NewDetector(pauses.CheckEvery, pauses.IsLate)
	p.windows.limit = o.Memory / windowShare
	p.dialer = upstream.NewDialer(upstream.DialerOptions{
		Access: o.Access, Password: o.Password, Seed: p.seed, IsLocal: o.IsLocal, Net: o.Net, Windows: &p.windows, Stalls: p.stalls,
	})
	p.cache = newCache(&o)
	p.readers.held = make(map[*reader]bool)
	for _, slot := range o.Former.Slots {
		p.slots.give(restoreSlot(slot))
	}
	for _, given := range o.Ports {
		p.ports = append(p.ports, newPort(p, given))
	}
	return p
}

// Serve serves clients until ctx ends. It then closes the listeners, finishes the commands in flight for up to 5 s, fails
// the rest, and returns when all of its goroutines have ended.
func (p *Proxy) Serve(ctx context.Context) {
	running, abort := context.WithCancel(context.WithoutCancel(ctx))
	var following sync.WaitGroup
	all := &sessions{proxy: p, serving: ctx, running: running}
	defer p.keepDebts()()
	p.restoreDebts(p.o.Former)
	all.restore(p.o.Former)
	p.o.Former = reload.State{} // its buffers now belong to the sessions
	for _, pt := range p.ports {
		for _, l := range pt.listeners {
			all.listen(pt, l)
		}
	}
	following.Go(func() { p.stalls.Watch(running) })
	if p.cache != nil {
		following.Go(func() { p.cache.Run(running) })
	}
	p.follow(running, &following)
	for _, pt := range p.ports {
		following.Go(func() { pt.debts.PayAll(running) })
		following.Go(func() { pt.reportAll(running) })
		if p.o.Debts != nil {
			following.Go(func() { pt.controllers.StoreRosters(running) })
		}
	}
	<-ctx.Done()
	close(p.stopping)
	for _, pt := range p.ports {
		for _, l := range pt.listeners {
			l.Close()
		}
	}
	overdue := time.AfterFunc(drainTimeout, func() {
		p.o.Log.Warn("closing connections whose commands have not finished in time", zap.Int64("connections", p.counts.open.Load()))
		abort()
	})
	all.wait.Wait()
	overdue.Stop()
	abort()
	following.Wait()
	p.dialer.Close()
}

// keepDebts reads the debts that an earlier process has left, and keeps the files up to date until stop is called.
func (p *Proxy) keepDebts() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	if p.o.Debts != nil {
		p.warnOfUnusedFiles()
	}
	for _, pt := range p.ports {
		running.Go(func() { pt.debts.Keep(ctx) })
		pt.debts.NoteLogin(debt.Login{})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// warnOfUnusedFiles logs the files whose debts no port pays.
func (p *Proxy) warnOfUnusedFiles() {
	for _, f := range p.o.Debts.Found {
		if !slices.ContainsFunc(p.ports, func(pt *port) bool { return pt.name() == f.Listen }) {
			p.o.Log.Warn("the old values of failed writes stay until their address is in listen again", zap.String("listen", f.Listen), zap.String("file", f.Path))
		}
	}
	for _, path := range p.o.Debts.Unknown {
		p.o.Log.Warn("the old values of failed writes stay, as another release has stored their keys", zap.String("file", path))
	}
}

// Try returns nil once the proxy could replace [Options.Former] without harm, or when ctx ends why it cannot. It serves no client, and takes the place of Serve.
func (p *Proxy) Try(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var following sync.WaitGroup
	defer p.dialer.Close()
	defer following.Wait()
	defer cancel()
	p.follow(ctx, &following)
	p.awaitStart()
	for _, pt := range p.ports {
		if !pt.mustBeReady(p.o.Former) {
			continue
		}
		for err := pt.controllers.Ready(); err != nil; err = pt.controllers.Ready() {
			if !sleep.For(ctx, retry.Pause) {
				return err
			}
		}
	}
	return nil
}

// follow starts the ports, which follow their controllers until ctx ends.
func (p *Proxy) follow(ctx context.Context, following *sync.WaitGroup) {
	for _, pt := range p.ports {
		following.Go(func() { pt.controllers.Run(ctx) })
	}
}
