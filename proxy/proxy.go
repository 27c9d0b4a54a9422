package proxy

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/network"
	"github.com/attunekv/attune/internal/transport/pauses"
	"github.com/attunekv/attune/proxy/cache"
	"github.com/attunekv/attune/proxy/debt"
	"github.com/attunekv/attune/proxy/debt/debtfile"
	"github.com/attunekv/attune/proxy/reload"
	"github.com/attunekv/attune/proxy/retry"
	"github.com/attunekv/attune/proxy/upstream"
)

const (
	// lastRead is how long a stopping proxy still takes commands, so that those in transit are answered.
	lastRead = 100 * time.Millisecond
	// drainTimeout is how long a stopping proxy waits for the commands in flight, and for clients to take their responses.
	drainTimeout = 5 * time.Second
	// windowShare divides Options.Memory to give the limit for the responses that wait in streams.
	windowShare = 4
	// debtShare divides it to give the memory for the debts of all ports.
	debtShare = 4
	// FileShare multiplies [Options.Memory] to give the limit for [Options.Debts].
	FileShare = 4
)

// Port is an address for clients, with the controllers that serve it.
type Port struct {
	Listeners []net.Listener // one for each IP address of its host
	// Controllers are host:port or unix:PATH, after tls: if they use TLS. A host name stands for all of its addresses.
	Controllers []string
	// Learns lets the port also use the other members of their cluster.
	Learns bool
}

// Options configure a Proxy.
type Options struct {
	Ports []Port
	// Access has the TLS configuration for controllers, and the login for clients that have none.
	Access client.Access
	// Password returns the present password of Access.User, unless it is nil. It is called for each new connection.
	Password func() string
	// MaxConns limits the client connections of all ports together.
	MaxConns int
	// Memory limits the bytes of all requests and responses that are too large for the buffers of their connection. The
	// keys of failed writes may take a quarter as much again, and so may the responses that wait in the trunks.
	Memory int64
	// Timeout is the time after which a command fails. If it is 0, the times of package retry decide.
	Timeout time.Duration
	// Debts is where the keys of failed writes, and the members that ports have learned, outlast the process. If it is nil, a stop forgets them.
	Debts *debtfile.Dir
	// Cache is the memory for copies of items, in bytes; 0 means none. Such copies need Linux, or a LeaseClock.
	Cache int64
	// LeaseClock, unless it is nil, replaces the clock that times these copies.
	LeaseClock func() time.Duration
	// Version is the response to the command version while no controller can be reached.
	Version string
	// Machine and Release are the host name and the version of the proxy in its reports.
	Machine, Release string
	// IsLocal reports whether an IP address, as text, belongs to this machine. If it is nil, the interfaces are asked.
	IsLocal func(ip string) bool
	// Former is the state of the program that this one replaces, if any. The proxy takes over the connections of its clients.
	Former reload.State
	// WasListening says that the listeners were open before this process started, so their clients may have waited for long.
	WasListening bool
	// Net replaces the network of the operating system, unless it is nil.
	Net network.Network
	Log *zap.Logger
}

// Proxy relays the connections of clients to controllers.
type Proxy struct {
	o       Options
	ports   []*port
	seed    uint64 // determines the order in which this process prefers controllers
	memory  memory
	windows memory // for the responses that wait in streams
	counts  counts
	dialer  *upstream.Dialer
	slots   slots
	readers readers
	stalls  *pauses.Detector
	cache   *cache.Cache // nil without Options.Cache

	stopping chan struct{} // closed when the context of Serve ends
}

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

// awaitStart returns when all ports serve clients, which is within 0.5 s after Serve or Try has begun.
func (p *Proxy) awaitStart() {
	for _, pt := range p.ports {
		<-pt.controllers.Started()
	}
}
