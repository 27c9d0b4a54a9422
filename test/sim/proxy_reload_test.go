package sim

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/proxy/reload"
)

// program is the listener of one program of a proxy. Once that is replaced, it can no longer touch the sockets, as after an exec.
type program struct {
	net.Listener
	accepted <-chan net.Conn
	expired  chan struct{}
	ctx      context.Context // ends when the program stops
	replaced atomic.Bool
}

func (p *program) Accept() (net.Conn, error) {
	if p.replaced.Load() {
		return nil, net.ErrClosed
	}
	select {
	case conn := <-p.accepted:
		return programConn{conn, p}, nil
	case <-p.expired:
		return nil, os.ErrDeadlineExceeded
	case <-p.ctx.Done():
		return nil, net.ErrClosed
	}
}

// SetDeadline takes any deadline for one that has passed.
func (p *program) SetDeadline(at time.Time) error {
	if !at.IsZero() && len(p.expired) == 0 {
		p.expired <- struct{}{}
	}
	return nil
}

func (p *program) Close() error { return nil }

type programConn struct {
	net.Conn
	of *program
}

func (c programConn) Read(b []byte) (int, error) {
	if c.of.replaced.Load() {
		return 0, net.ErrClosed
	}
	return c.Conn.Read(b)
}

func (c programConn) SetReadDeadline(at time.Time) error {
	if c.of.replaced.Load() {
		return nil
	}
	return c.Conn.SetReadDeadline(at)
}

func (c programConn) Close() error {
	if c.of.replaced.Load() {
		return nil
	}
	return c.Conn.Close()
}

// reloadOften runs a proxy until ctx ends, and reloads it once or twice a second.
func (w *world) reloadOften(ctx context.Context, o proxy.Options, reloads *atomic.Int64) {
	l, accepted := o.Ports[0].Listeners[0], make(chan net.Conn, 100)
	defer l.Close()
	w.tasks.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			accepted <- conn
		}
	})
	for ctx.Err() == nil {
		running, stop := context.WithCancel(ctx)
		now := &program{Listener: l, accepted: accepted, expired: make(chan struct{}, 1), ctx: running}
		for i, c := range o.Former.Clients {
			o.Former.Clients[i].Conn = programConn{c.Conn.(programConn).Conn, now}
			c.Conn.(programConn).Conn.SetReadDeadline(time.Time{})
		}
		o.Ports = []proxy.Port{{Listeners: []net.Listener{now}, Controllers: o.Ports[0].Controllers, Learns: o.Ports[0].Learns}}
		p := proxy.New(o)
		w.tasks.Go(func() { p.Serve(running) })
		handOver := func(state reload.State) error {
			for i, c := range state.Clients {
				state.Clients[i].Input = slices.Clone(c.Input)
			}
			o.Former = state
			now.replaced.Store(true)
			reloads.Add(1)
			stop()
			return nil
		}
		for err := reload.ErrBusy; errors.Is(err, reload.ErrBusy) && ctx.Err() == nil; {
			time.Sleep(w.between(500*time.Millisecond, time.Second))
			if ctx.Err() == nil {
				err = p.Pause(false, handOver)
			}
		}
		stop()
	}
}

// No command fails, is executed twice or out of order, or reads backwards.
func TestSimProxyReloadsDuringFaults(t *testing.T) {
	seed := setting(t, "ATTUNE_SIM_FIRST", 0)
	for i, name := range []string{"killed", "paused"} {
		t.Run(name, func(t *testing.T) {
			variant := seed + uint64(i)
			s := shape{controllers: 3, shards: int(variant / 2 % 2 * 3), durable: true}
			everyLevel(t, orderedLevels[variant%2:][:1], s, func(w *world) {
				var reloads atomic.Int64
				proxies := w.runProxies(clientPort, func(ctx context.Context, o proxy.Options) { w.reloadOften(ctx, o, &reloads) })
				w.hideFaultBehind(proxies, proxies, func() func() { return proxyFaults[name](w, w.machines[seed%3]) })
				if n := reloads.Load(); n < 4*int64(len(proxies)) {
					w.t.Errorf("there were only %d reloads", n)
				}
			})
		})
	}
}

// With shards, a new link may lead to other replicas than the former one.
func TestSimReloadLosesNoWriteOfAConnection(t *testing.T) {
	everyLevel(t, outerLevels[1:], shape{controllers: 4, shards: 4}, func(w *world) {
		var reloads atomic.Int64
		proxies := w.runProxies(clientPort, func(ctx context.Context, o proxy.Options) { w.reloadOften(ctx, o, &reloads) })
		l := (&load{w: w, proxies: proxies}).start(nil, 4*briskly, []history.Workload{history.Registers})
		time.Sleep(4 * time.Second)
		w.noFailures(l.finish())
	})
}
