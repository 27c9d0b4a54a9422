package upstream

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/internal/transport/pauses"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/test/simnet"
)

// These tests run in simulated time. Those of package proxy also send commands.

// conduct is how a peer behaves.
type conduct struct {
	announces     protocol.Announcement
	announceEvery time.Duration
	distance      time.Duration // delays its responses to version
	refuses       bool          // it closes new connections, but not new streams
	rejectsLogins bool
}

// peer is a controller that has no items.
type peer struct {
	host   *simnet.Host
	ip     netip.Addr
	trunks mux.Acceptor

	mu      sync.Mutex
	conduct conduct
}

func (p *peer) addr() string { return p.ip.String() + ":8000" }

func (p *peer) change(change func(*conduct)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(&p.conduct)
}

func (p *peer) now() (present conduct) {
	p.change(func(c *conduct) { present = *c })
	return present
}

func startPeer(t *testing.T, number byte) *peer {
	ip := netip.AddrFrom4([4]byte{127, 1, 0, number})
	p := &peer{host: simnet.Of(t).Server(ip), ip: ip}
	p.conduct = conduct{announces: protocol.Announcement{Ready: true, Logins: protocol.NoLogins}, announceEvery: protocol.AnnounceEvery}
	l, err := p.host.Listen(p.addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		l.Close()
		p.host.Kill()
	})
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			if p.now().refuses {
				conn.Close()
			} else {
				go p.serve(conn)
			}
		}
	}()
	return p
}

func (p *peer) Accept(s *mux.Stream) { go p.serve(s) }
func (*peer) Delivered(bool)         {}

// serve answers commands. If a write fails, so does the next read.
func (p *peer) serve(conn net.Conn) {
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		switch command, _, _ := strings.Cut(lines.Text(), " "); command {
		case "version":
			time.Sleep(p.now().distance)
			_, _ = io.WriteString(conn, "VERSION 1.2.3\r\n")
		case "set": // a login
			lines.Scan()
			_, _ = io.WriteString(conn, map[bool]string{false: "STORED\r\n", true: "CLIENT_ERROR authentication failure\r\n"}[p.now().rejectsLogins])
		case "readiness":
			p.announce(conn)
		case "trunk":
			_, _ = io.WriteString(conn, protocol.TrunkResponse)
			socket := mux.NewSocket(conn)
			if hello, err := mux.ReadHello(context.Background(), mux.Conn{Conn: socket, Socket: socket}); err == nil {
				p.trunks.Serve(context.Background(), hello, ampleMemory{}, ampleMemory{}, p)
			}
			return // the trunk closes conn
		}
	}
	conn.Close()
}

func (p *peer) announce(to net.Conn) {
	for {
		c := p.now()
		if _, err := to.Write(c.announces.Append(nil)); err != nil {
			return
		}
		time.Sleep(c.announceEvery)
	}
}

type ampleMemory struct{}

func (ampleMemory) Add(int64)    {}
func (ampleMemory) Free() int64  { return 1 << 30 }
func (ampleMemory) Limit() int64 { return 1 << 30 }

// runChooser follows peers until the test ends, and prefers the first one. It returns a second after the start.
func runChooser(t *testing.T, own client.Access, peers ...*peer) (*Chooser, *observer.ObservedLogs) {
	d := NewDialer(DialerOptions{
		Access: own, Net: simnet.Loopback(t), Windows: ampleMemory{}, Stalls: pauses.NewDetector(pauses.CheckEvery, pauses.IsLate),
		IsLocal: func(ip string) bool { return ip == peers[0].ip.String() },
	})
	core, logs := observer.New(zap.InfoLevel)
	o := ChooserOptions{Listen: "127.0.0.1:11211", Learns: true, Log: zap.New(core)}
	for _, p := range peers {
		o.Controllers = append(o.Controllers, p.addr())
	}
	ch := NewChooser(d, o)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { d.o.Stalls.Watch(ctx) })
	running.Go(func() { ch.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
		d.Close()
	})
	time.Sleep(time.Second)
	return ch, logs
}

func expectChoice(t *testing.T, ch *Chooser, want *peer, moves uint64) {
	t.Helper()
	if ch.Current().String() != want.addr() || ch.Moves() != moves {
		t.Errorf("the current controller is %v after %d moves, want %s after %d", ch.Current(), ch.Moves(), want.addr(), moves)
	}
}
