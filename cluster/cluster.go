package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/zeebo/xxh3"
	"go.uber.org/zap"
)

// Options configure a controller and name its seeds.
type Options struct {
	Name string // stable label, at most 64 bytes; unique among running controllers
	ID   uint64 // of this state; not 0, random, never reused for another state
	Kind string // of engine, at most 32 bytes; controllers of another kind are rejected
	// Sharded replaces Kind: see [Cluster.Sharded].
	Sharded bool
	// Expect is the number of controllers required to bootstrap a cluster, at least 1.
	// It should be the number of all controllers: with half of that or less, two
	// clusters can be bootstrapped.
	Expect int

	Peer string // host:port to listen on for peers; an empty host means all addresses
	// PeerAdvertise is the host:port that peers dial; a name is resolved for each
	// connection. Default: Peer, or, if that means all addresses, the host of the
	// gossip address.
	PeerAdvertise string
	Gossip        string // host:port to listen on for gossip, TCP and UDP
	// GossipAdvertise is the host:port that peers gossip with. Default: Gossip, or, if
	// that means all addresses, the private address of this machine.
	GossipAdvertise string
	// Join lists seeds, as host:port of their gossip. Names are resolved at every
	// attempt, and all their addresses tried. This controller may be included.
	Join []string

	Listen, Admin string // addresses that peers display
	// ListenAlso is a second address for clients, if one uses TLS and one does not.
	ListenAlso string
	AdminTLS   bool // Admin uses TLS

	// TLS protects the peer port; without Files it is plain text.
	TLS TLS
	// GossipKeys protect gossip: see [Cluster.SetGossipKeys].
	GossipKeys GossipKeys

	Log *zap.Logger
}

const (
	maxName = 64
	maxKind = 32

	tcpTimeout = 3 * time.Second
	// gossipLabel separates attune from other programs that use memberlist.
	gossipLabel = "attune"
)

// Cluster is this controller's membership in a cluster, and its connections to peers. Its
// methods may be called concurrently.
type Cluster struct {
	o          Options
	log        *zap.Logger
	warnings   *warner
	nonce      uint64 // of this Open
	opened     time.Time
	advertised atomic.Pointer[advertised]
	bound      net.TCPAddr // the gossip listener

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // all goroutines started here
	once   sync.Once      // Close

	list      atomic.Pointer[memberlist.Memberlist] // replaced with advertised
	transport *transport                            // of list; used while gossip is opened
	listener  net.Listener
	// hash is that of this controller's cluster, 0 for none. It is set under connsMu.
	hash        atomic.Uint64
	ready       atomic.Bool
	sharded     atomic.Bool
	whenSharded chan struct{}
	shardsOf    atomic.Uint64           // hash of the cluster that it was adopted from
	served      atomic.Pointer[Servers] // last argument of SetServers
	metaChanged chan struct{}           // capacity 1: the metadata has changed
	fatal       chan error              // capacity 1

	members   members
	bootstrap bootstrap
	seeds     seeds
	keys      gossipKeys

	linksMu sync.RWMutex
	links   map[linkKey]*link

	connsMu sync.Mutex
	conns   map[net.Conn]connPeer
	faults  faults

	*Port // of shard 0
	// ports are those of the other shards. The map is replaced, never changed; stores are under
	// linksMu.
	ports   atomic.Pointer[map[uint16]*Port]
	longIDs sync.Map // see noteID

	calls          calls
	callsRunning   atomic.Int64
	callBytes      atomic.Int64
	streamsRunning atomic.Int64

	stats                     [classes]classCounters
	refused, invalid, unknown atomic.Uint64
}

// advertised are the addresses at which peers reach this controller.
type advertised struct {
	ip     net.IP // of gossip
	gossip string // ip:port
	peer   string // host:port
}

// Open opens both ports and starts to search for peers, without waiting for any. Register
// handlers before SetCluster: until then no peer sends frames, and calls and streams of a kind
// without handler are rejected.
func Open(o Options) (*Cluster, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	if o.Log == nil {
		o.Log = zap.NewNop()
	}
	c := &Cluster{
		o: o, log: o.Log, warnings: newWarner(o.Log), nonce: rand.Uint64(), opened: time.Now(),
		metaChanged: make(chan struct{}, 1), fatal: make(chan error, 1), whenSharded: make(chan struct{}),
		links: make(map[linkKey]*link), conns: make(map[net.Conn]connPeer),
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	if o.Sharded {
		c.SetSharded()
	}
	c.Port = newPort(c, 0, 0)
	c.ports.Store(&map[uint16]*Port{})
	c.members.open(c)
	c.keys.open(o.GossipKeys)
	c.callees[callPromise].Store(&callHandler{DefaultLimit, c.handlePromise})
	c.callees[callLeave].Store(&callHandler{DefaultLimit, c.handleLeave})
	for _, open := range []func() error{c.openPeer, c.openGossip} {
		if err := open(); err != nil {
			c.Close()
			return nil, err
		}
	}
	c.wg.Go(c.accept)
	c.wg.Go(c.join)
	c.wg.Go(c.announce)
	c.wg.Go(c.members.notify)
	return c, nil
}

func (o *Options) check() error {
	switch {
	case o.Name == "" || len(o.Name) > maxName || strings.ContainsFunc(o.Name, func(r rune) bool { return r <= ' ' || r == '/' || r == 0x7f }):
		return fmt.Errorf("name %q: want at most %d bytes, without spaces and slashes", o.Name, maxName)
	case o.ID == 0:
		return errors.New("a controller needs an id other than 0")
	case o.Kind == "" || len(o.Kind) > maxKind:
		return fmt.Errorf("kind %q: 1 to %d bytes are possible", o.Kind, maxKind)
	case o.Expect < 1 || o.Expect > math.MaxUint16:
		return fmt.Errorf("expecting %d controllers: want at least 1", o.Expect)
	}
	return nil
}

// openPeer listens for peers. Connections are served once gossip is open too.
func (c *Cluster) openPeer() error {
	l, err := net.Listen("tcp", c.o.Peer)
	if err != nil {
		return fmt.Errorf("peer address: %w", err)
	}
	c.listener = l
	return nil
}

// openGossip starts memberlist, which announces this controller. It is called again when
// the address of this machine or the encryption changes: see reopenGossip.
func (c *Cluster) openGossip() error {
	conf := memberlist.DefaultLANConfig()
	conf.Name = c.o.Name
	conf.Label = gossipLabel
	conf.Logger = log.New(gossipLog{c}, "", 0)
	c.keys.configure(conf)
	conf.TCPTimeout = tcpTimeout
	// A dead member is detected within 2 to 3 s: half a second between probes, then
	// three probe intervals of suspicion, or six if no other member confirms it.
	conf.ProbeInterval = 500 * time.Millisecond
	conf.ProbeTimeout = 250 * time.Millisecond
	conf.SuspicionMult = 3
	conf.SuspicionMaxTimeoutMult = 2
	conf.GossipInterval = 100 * time.Millisecond
	conf.PushPullInterval = 15 * time.Second
	// Without it a member that returns with another address is rejected for as long as
	// any member remembers the previous one.
	conf.DeadNodeReclaimTime = time.Second
	host, port, err := hostPort(c.o.Gossip)
	if err != nil {
		return fmt.Errorf("gossip address: %w", err)
	}
	if c.bound.Port != 0 {
		port = c.bound.Port
	}
	transport, err := openTransport(c, host, port, conf.Logger)
	if err != nil {
		return fmt.Errorf("gossip address: %w", err)
	}
	c.transport, conf.Transport = transport, transport
	conf.BindAddr, conf.BindPort = host, transport.GetAutoBindPort()
	conf.AdvertisePort = conf.BindPort
	c.bound = net.TCPAddr{IP: net.ParseIP(host), Port: conf.BindPort}
	if c.o.GossipAdvertise != "" {
		if conf.AdvertiseAddr, conf.AdvertisePort, err = hostPort(c.o.GossipAdvertise); err == nil && conf.AdvertiseAddr == anyHost {
			err = errors.New("name one address")
		}
		if conf.AdvertisePort == 0 {
			conf.AdvertisePort = conf.BindPort
		}
	}
	var ip net.IP
	if err == nil {
		ip, conf.AdvertisePort, err = transport.FinalAdvertiseAddr(conf.AdvertiseAddr, conf.AdvertisePort)
	}
	if err != nil {
		transport.Shutdown()
		return fmt.Errorf("the announced gossip address: %w; set it", err)
	}
	conf.AdvertiseAddr = ip.String()
	at := &advertised{ip: ip, gossip: net.JoinHostPort(conf.AdvertiseAddr, strconv.Itoa(conf.AdvertisePort))}
	if at.peer, err = c.advertisedPeer(conf.AdvertiseAddr); err != nil {
		transport.Shutdown()
		return fmt.Errorf("the announced peer address: %w", err)
	}
	c.advertised.Store(at)
	d := delegate{c, at}
	conf.Delegate, conf.Events, conf.Conflict, conf.Alive, conf.Merge = d, d, d, d, d
	own := c.meta()
	if err := own.check(); err != nil {
		transport.Shutdown()
		return err
	}
	list, err := memberlist.Create(conf)
	if err != nil {
		transport.Shutdown()
		return fmt.Errorf("gossip: %w", err)
	}
	c.list.Store(list)
	return nil
}

// advertisedPeer returns the address that peers dial.
func (c *Cluster) advertisedPeer(gossipHost string) (string, error) {
	bound := c.listener.Addr().(*net.TCPAddr)
	if c.o.PeerAdvertise != "" {
		host, port, err := net.SplitHostPort(c.o.PeerAdvertise)
		if err != nil {
			return "", err
		}
		if port == "" || port == "0" {
			port = strconv.Itoa(bound.Port)
		}
		return net.JoinHostPort(host, port), nil
	}
	if bound.IP.IsUnspecified() {
		return net.JoinHostPort(gossipHost, strconv.Itoa(bound.Port)), nil
	}
	return bound.String(), nil
}

// anyHost means all IPv4 addresses of the machine.
const anyHost = "0.0.0.0"

// hostPort resolves an address to listen on.
func hostPort(addr string) (string, int, error) {
	a, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil {
		return "", 0, err
	}
	if a.IP == nil || a.IP.IsUnspecified() {
		return anyHost, a.Port, nil
	}
	return a.IP.String(), a.Port, nil
}

// PeerAddr returns the advertised peer address.
func (c *Cluster) PeerAddr() string { return c.advertised.Load().peer }

// GossipAddr returns the advertised gossip address.
func (c *Cluster) GossipAddr() string { return c.advertised.Load().gossip }

// age is the time since Open in milliseconds.
func (c *Cluster) age() uint64 { return uint64(time.Since(c.opened).Milliseconds()) }

// Hash returns the number that identifies a cluster on the wire and in [Member].
func Hash(clusterID [16]byte) uint64 {
	return max(xxh3.Hash(clusterID[:]), 1) // 0 is none
}

// ID returns the id of this controller.
func (c *Cluster) ID() uint64 { return c.o.ID }

// Hash returns the [Hash] of the cluster that this controller belongs to, 0 for none.
func (c *Cluster) Hash() uint64 { return c.hash.Load() }

// SetCluster makes this controller a member of a cluster: it announces that by gossip and in
// its handshakes, and rejects members of other clusters. A controller belongs to one
// cluster until Close: a later call with another id is Fatal, but see [Cluster.ChangeCluster].
func (c *Cluster) SetCluster(clusterID [16]byte) {
	hash := Hash(clusterID)
	switch old := c.hash.Load(); old {
	case 0:
		c.setCluster(hash)
	case hash:
	default:
		c.fatalError(fmt.Errorf("this controller belongs to cluster %016x and cannot join %016x: restart it", old, hash))
	}
}

// ChangeCluster moves this controller to another cluster, after an operator forced it to continue
// without its peers. Those are members of a foreign cluster from then on.
func (c *Cluster) ChangeCluster(clusterID [16]byte) { c.setCluster(Hash(clusterID)) }

func (c *Cluster) setCluster(hash uint64) {
	c.connsMu.Lock()
	c.hash.Store(hash)
	for conn, other := range c.conns {
		if foreign(other.cluster, hash) {
			conn.Close()
		}
	}
	c.connsMu.Unlock()
	c.linksMu.RLock()
	for _, l := range c.links {
		l.reconnect()
	}
	c.linksMu.RUnlock()
	c.bootstrap.joined()
	c.updateMeta()
	c.members.changed()
}

// SetReady announces whether this controller serves clients.
func (c *Cluster) SetReady(ready bool) {
	if c.ready.Swap(ready) != ready {
		c.updateMeta()
		c.members.changed()
	}
}

// SetServers announces which list of servers this controller gives to clients.
func (c *Cluster) SetServers(s Servers) {
	c.served.Store(&s)
	c.updateMeta()
}

func (c *Cluster) updateMeta() {
	select {
	case c.metaChanged <- struct{}{}:
	default:
	}
}

// announce has memberlist broadcast changed metadata, and repeats each broadcast once.
// memberlist 0.7 may lose an update from its queue: the queue numbers a message, drops the
// one it replaces, and restarts the numbering if that was the last; a message of the same
// length from another member then takes the same place. Without the repetition, peers would
// not receive the update before the next push/pull.
func (c *Cluster) announce() {
	for {
		select {
		case <-c.metaChanged:
		case <-c.ctx.Done():
			return
		}
		for left := 2; left > 0; left-- {
			// The error is a timeout: the broadcast is not finished yet.
			if err := c.list.Load().UpdateNode(time.Second); err != nil {
				c.log.Debug("gossip is slow", zap.Error(err))
				left = 2
			}
			select {
			case <-c.metaChanged:
				left = 3
			case <-time.After(time.Second):
			case <-c.ctx.Done():
				return
			}
		}
	}
}

// meta returns the metadata of this controller.
func (c *Cluster) meta() meta {
	m := meta{
		id: c.o.ID, cluster: c.hash.Load(), expect: uint16(c.o.Expect), ready: c.ready.Load(),
		tls: c.o.TLS.Files != nil, adminTLS: c.o.AdminTLS, adopts: true,
		kind: c.kind(), peer: c.advertised.Load().peer, listen: c.o.Listen, also: c.o.ListenAlso, admin: c.o.Admin,
	}
	if s := c.served.Load(); s != nil {
		m.servers = *s
	}
	return m
}

// Fatal receives an error when this controller must stop, as another running one has its
// name. The text tells the operator what to do. The channel is never closed.
func (c *Cluster) Fatal() <-chan error { return c.fatal }

func (c *Cluster) fatalError(err error) {
	select {
	case c.fatal <- err:
	default: // the first error is kept
	}
}

// Close closes both ports and all connections, and waits for all goroutines, handlers
// included. So a handler must not call it.
func (c *Cluster) Close() error {
	c.once.Do(func() {
		// Goroutines are started under one of these locks: either they are running
		// now, or their starter sees the end of ctx.
		c.faults.mu.Lock()
		c.linksMu.Lock()
		c.seeds.mu.Lock()
		c.connsMu.Lock()
		c.cancel()
		for conn := range c.conns {
			conn.Close()
		}
		c.connsMu.Unlock()
		c.seeds.mu.Unlock()
		c.linksMu.Unlock()
		c.faults.mu.Unlock()
		if c.listener != nil {
			c.listener.Close()
		}
		c.leaveGossip()
		c.wg.Wait()
		c.leaveGossip() // followAddress may have reopened it
	})
	return nil
}

func (c *Cluster) leaveGossip() {
	if list := c.list.Load(); list != nil {
		list.Shutdown()
	}
}

// transport is memberlist's own transport, except that its dials and connections end with
// the cluster: a peer that does not respond must not block Close.
type transport struct {
	*memberlist.NetTransport
	c       *Cluster
	ctx     context.Context         // of c
	packets chan *memberlist.Packet // from filter
	streams chan net.Conn           // from filter
	down    chan struct{}           // closed by closeDown

	closeDown func()
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

// openTransport listens for gossip. With port 0 the kernel picks a TCP port, which may be
// in use for UDP: then it tries again.
func openTransport(c *Cluster, host string, port int, logger *log.Logger) (t *transport, err error) {
	for range 10 {
		var net *memberlist.NetTransport
		net, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{BindAddrs: []string{host}, BindPort: port, Logger: logger})
		if err == nil {
			return newTransport(c, net), nil
		}
		if port != 0 {
			break
		}
	}
	return nil, err
}

func newTransport(c *Cluster, inner *memberlist.NetTransport) *transport {
	t := &transport{
		NetTransport: inner, c: c, ctx: c.ctx,
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), down: make(chan struct{}),
	}
	t.closeDown = sync.OnceFunc(func() { close(t.down) })
	c.wg.Go(t.filter)
	return t
}

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.c.gossipLost(a.Addr, false) {
		return nil, errFault
	}
	dialer := net.Dialer{Timeout: timeout}
	conn, err := dialer.DialContext(t.ctx, "tcp", a.Addr)
	if err != nil {
		return nil, err
	}
	return &ctxConn{Conn: conn, stop: context.AfterFunc(t.ctx, func() { conn.Close() })}, nil
}

type ctxConn struct {
	net.Conn
	stop func() bool
}

func (b *ctxConn) Close() error {
	b.stop()
	return b.Conn.Close()
}

// gossipLog passes memberlist's log lines on at debug level. This package itself logs what
// operators need to know.
type gossipLog struct{ c *Cluster }

var _ io.Writer = gossipLog{}

func (g gossipLog) Write(b []byte) (int, error) {
	g.c.warnWrongKey(b)
	if g.c.log.Core().Enabled(zap.DebugLevel) {
		g.c.log.Debug("gossip", zap.String("line", strings.TrimSpace(string(b))))
	}
	return len(b), nil
}
