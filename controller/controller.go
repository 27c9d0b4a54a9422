package controller

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/internal/otlp"
	"github.com/attunekv/attune/internal/reread"
	"github.com/attunekv/attune/internal/room"
	"github.com/attunekv/attune/kvadapter"
)

// Node is one controller: a memcache server over an engine, a replica and a
// backend.
type Node struct {
	cfg     Config                 // at the start
	conf    atomic.Pointer[Config] // see inUse
	log     *zap.Logger
	started time.Time
	ctx     context.Context // ends with the node; commands use it
	cancel  context.CancelCauseFunc

	// root is the one shard or, if there are several, the directory; keeper then has the others. They
	// change once if a running cluster is resharded, keeper first, while gate holds all commands.
	root       atomic.Pointer[shard]
	keeper     atomic.Pointer[keeper]
	gate       gate
	resharder  resharder
	layout     *layout
	backends   map[string]*kvadapter.Shards // by name; "" is that of the setting backend
	repairRate consistency.Limiter
	old        *oldFleet   // nil without warm-from; set before clients are served
	room       *room.Watch // monitors free disk space; nil if no disk is written to
	// cluster is set while the engine still joins or bootstraps it, and later.
	cluster atomic.Pointer[cluster.Cluster]
	// engines lists the local shards, once one is open.
	engines   atomic.Pointer[[]admin.Shard]
	opened    atomic.Bool             // Open is done: before, only the admin address answers
	abortOpen context.CancelCauseFunc // ends Open
	fatal     chan error              // capacity 1
	events    admin.Events            // of log
	admin     *admin.Server
	adminAddr string // as bound; empty without one
	discovery discovery
	// certificates are those of all ports.
	certificates certificates
	gossipKeys   atomic.Pointer[reread.Files] // nil without a file, and before there is a cluster
	plainGossip  atomic.Bool                  // gossip also accepts plain text
	logins       logins
	handshaking  atomic.Int64 // clients in their TLS handshake
	handshakes   struct{ full, resumed, failed atomic.Uint64 }
	// reconfiguring is held while conf is replaced.
	reconfiguring sync.Mutex
	stripes       []counters
	loops         []*loop      // empty where connections have goroutines
	batched       atomic.Int32 // whether they make socket calls together: see newTurn

	listeners  []net.Listener
	accepting  sync.WaitGroup // one per listener
	background sync.WaitGroup // connections on goroutines, detached streams
	watching   sync.WaitGroup // for fatal errors

	lingering  atomic.Bool // no longer ready, but commands are executed
	draining   atomic.Bool
	drainUntil atomic.Int64  // unix nanoseconds, set before draining
	aborted    atomic.Int64  // connections closed at the end of the drain before all their commands were answered
	stop       chan struct{} // closed by a client with shutdown, or an operator with leave
	stopOnce   sync.Once
	closing    sync.Once
	left       atomic.Bool // an operator removed this node from its cluster

	mu    sync.Mutex
	conns map[uint64]*connInfo // guarded by mu
	hosts map[string]int       // how many connections each has; guarded by mu

	tracer      atomic.Pointer[tracer] // nil: nothing is exported
	traceCounts otlp.Counts
	logSample   logSample

	fallbackReads atomic.Uint64
	connIDs       atomic.Uint64
	curConns      atomic.Int64
	totalConns    atomic.Uint64
	rejectedConns atomic.Uint64
	idleConns     atomic.Uint64           // closed by idle-timeout
	resetAt       atomic.Pointer[figures] // what `stats reset` subtracts
}

// connInfo is the state of a connection that is used outside its session.
type connInfo struct {
	remote, local string
	rule          readRule     // of the port
	active        atomic.Int64 // unix seconds of the last input
	conn          net.Conn     // nil if an event loop serves it
}

// Open starts a node. The node serves when Open returns: in a cluster that is when it is a full
// member, for which it waits until ctx ends. On error nothing is left running.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	l, err := readLayout(&cfg)
	if err != nil {
		return nil, err
	}
	return open(ctx, cfg, l)
}

func open(outer context.Context, cfg Config, l *layout) (*Node, error) {
	if err := cfg.Validate(); err != nil { // with the shards that were found
		return nil, err
	}
	n := &Node{
		cfg:     cfg,
		layout:  l,
		started: time.Now(),
		stripes: make([]counters, 8),
		conns:   make(map[uint64]*connInfo),
		hosts:   make(map[string]int),
		stop:    make(chan struct{}),
		fatal:   make(chan error, 1),
	}
	n.logSample.set(cfg.LogSample)
	n.log = cfg.Log.With(zap.String("node", cfg.Name)).WithOptions(zap.WrapCore(n.logSample.thin), zap.WrapCore(n.events.Keep))
	n.trace(&n.cfg)
	n.conf.Store(&n.cfg)
	ctx, giveUp := context.WithCancelCause(outer)
	defer giveUp(nil)
	n.abortOpen, n.resharder.n = giveUp, n
	n.ctx, n.cancel = context.WithCancelCause(context.Background())
	n.resetAt.Store(new(figures))
	n.admin = n.newAdmin()
	for _, part := range []struct {
		name string
		open func(ctx context.Context) error
	}{
		{"certificates", n.openTLS},
		{"auth-file", n.openUsers},
		{"admin", n.openAdmin},
		{"listen", n.tryListen},
		{"store", n.openShards},
		{"shards", n.resharder.resume},
		{"event loops", n.openLoops},
		{"cluster", n.awaitReady},
		{"shards", n.resharder.awaitPeers},
		{"warm-from", n.openOldFleet},
		{"listen", n.openListeners},
		{"ports", n.warnUnprotected},
	} {
		if err := part.open(ctx); err != nil {
			n.closeNow(errors.New("start failed"))
			if c := n.cluster.Load(); c != nil && c.Sharded() && !cfg.sharded() && outer.Err() == nil {
				if l.dir != "" && disk.Used(l.dir) && !c.OwnShards() { // joining would remove these files
					return nil, fmt.Errorf("data-dir %s belongs to a cluster with one shard, and join leads to another with several: they are never merged", l.dir)
				}
				n.log.Info("the cluster has several shards; joining it again with them")
				cfg.foundShards = true
				return open(outer, cfg, l)
			}
			return nil, fmt.Errorf("%s: %w", part.name, err)
		}
	}
	n.watching.Go(n.measureAges)
	n.opened.Store(true)
	n.log.Info("serving",
		zap.Stringer("level", n.level()),
		zap.Strings("listen", n.Addrs()),
		zap.String("admin", n.AdminAddr()),
		zap.String("backend", cfg.Backend))
	return n, nil
}

// monitorDisk watches the disks that this node writes to.
func (n *Node) monitorDisk() error {
	dir := n.cfg.dataDir()
	if dir == "" {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("data-dir: %w: this process must be allowed to read and write the directory and all files in it", err)
	} else if err != nil {
		return fmt.Errorf("data-dir: %w", err)
	}
	dirs := []room.Reserved{{Dir: dir, Reserve: room.Reserve}}
	for _, spec := range n.cfg.backends() {
		if bytes, reserve := kvadapter.PebbleDir(spec); bytes == "" {
			continue
		} else if filepath.Clean(bytes) == filepath.Clean(dir) {
			dirs[0].Reserve = max(dirs[0].Reserve, reserve)
		} else {
			dirs = append(dirs, room.Reserved{Dir: bytes, Reserve: reserve})
		}
	}
	n.room = room.New(func(err error) {
		if err != nil {
			n.log.Error("writes are rejected until there is free disk space", zap.Error(err))
		} else {
			n.log.Info("the disk has free space again; writes are accepted")
		}
	}, dirs...)
	return nil
}

// service is what serves the level: the one shard, or the keeper of several.
type service interface {
	Ready() <-chan struct{}
	Health() error
}

func (n *Node) service() service {
	if k := n.keeper.Load(); k != nil {
		return k
	}
	return n.root.Load()
}

// awaitReady returns when the level is served.
func (n *Node) awaitReady(ctx context.Context) error {
	select {
	case <-n.service().Ready():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", n.service().Health(), context.Cause(ctx))
	}
}

func (n *Node) openLoops(context.Context) (err error) {
	if n.cfg.goroutines {
		return nil
	}
	n.loops, err = newLoops(n)
	return err
}

// route returns the shard of key, nil if it is not local, and sets the hash of the key if it has
// none.
func (n *Node) route(key *attune.Key) *shard {
	sh := n.root.Load()
	if k := n.keeper.Load(); k != nil {
		routes := k.routes.Load()
		return routes.local[routes.number(key)]
	}
	if key.Hash == (attune.KeyHash{}) {
		key.Hash = sh.replica.Hash(key.Text)
	}
	return sh
}

// shardCount is the number of shards that clients use.
func (n *Node) shardCount() int {
	if k := n.keeper.Load(); k != nil {
		return len(sharding{k}.Numbers())
	}
	return n.cfg.Shards
}

// level returns the consistency level of the default keyspace.
func (n *Node) level() consistency.Level {
	if plan := n.plan(); plan != nil {
		return levelOf(plan.Spaces.Of(nil))
	}
	return n.cfg.Level
}

// plan returns the map of shards that clients use, or nil.
func (n *Node) plan() *placement.Map {
	if k := n.keeper.Load(); k != nil {
		return k.routes.Load().plan
	}
	return nil
}

// now returns the time for responses, in unix milliseconds.
func (n *Node) now() int64 { return n.root.Load().engine.Now() }

// Ready returns why the node does not serve its level, or nil.
func (n *Node) Ready() error {
	if n.draining.Load() || n.lingering.Load() {
		return errors.New("draining")
	}
	if !n.opened.Load() {
		return n.opening()
	}
	if err := n.service().Health(); err != nil {
		return fmt.Errorf("level %v is not served: %w", n.level(), err)
	}
	return nil
}

// Addrs lists the client addresses, as bound.
func (n *Node) Addrs() []string {
	var addrs []string
	for _, l := range n.listeners {
		addrs = append(addrs, boundAddr(l))
	}
	return addrs
}

// boundAddr returns the address of l in the format of the settings.
func boundAddr(l net.Listener) string {
	if t, ok := l.(*tlsListener); ok {
		return "tls:" + boundAddr(t.Listener)
	}
	if l.Addr().Network() == "unix" {
		return "unix:" + l.Addr().String()
	}
	return l.Addr().String()
}

// AdminAddr is the HTTP address as bound, or "".
func (n *Node) AdminAddr() string { return n.adminAddr }

// Log is the log of this node: that of its Config, and the events of the web page.
func (n *Node) Log() *zap.Logger { return n.log }

// Reloaded records for /config and /metrics that the settings were read again, and why the previous
// ones stay in use, if they do.
func (n *Node) Reloaded(err error) { n.admin.Reloaded(err) }

// ShutdownAsked is closed when a client sent `shutdown`, or an operator used `attune leave`.
func (n *Node) ShutdownAsked() <-chan struct{} { return n.stop }

const (
	// lastRead is how long a drain waits for commands in transit to an idle session.
	lastRead = 10 * time.Millisecond
	// drainGrace is how long after that a session rejects commands before it is closed. If it were
	// closed at once, a client that has just sent a command would not know whether it was executed.
	drainGrace = 200 * time.Millisecond
)

// errLeaving: the command was not executed.
var errLeaving = errors.New("not ready: this controller is stopping")

// Close drains the node, within DrainTimeout and until ctx ends: it accepts no more connections,
// finishes the commands it received, rejects further ones and closes their connections, then stops
// the admin API, the engine and the backend. The error says what was interrupted.
func (n *Node) Close(ctx context.Context) error {
	n.drainUntil.Store(time.Now().Add(n.inUse().DrainTimeout).UnixNano())
	n.linger(ctx)
	n.draining.Store(true)
	n.log.Info("draining", zap.Int64("connections", n.curConns.Load()), zap.Stringer("timeout", n.inUse().DrainTimeout))
	stop := context.AfterFunc(ctx, func() { n.drainUntil.Store(time.Now().UnixNano()) })
	defer stop()
	n.stopAccepting()

	ended := make(chan struct{})
	go func() {
		defer close(ended)
		began := time.Now()
		for _, l := range n.loops {
			l.wake()
		}
		n.wakeConns()
		for _, l := range n.loops {
			<-l.done
		}
		n.background.Wait()
		// Peers that forward commands get the same grace period as clients, and so switch to another
		// holder.
		for k := n.keeper.Load(); k != nil && (k.executing.Load() > 0 || time.Since(began) < drainGrace) && sleep(n.ctx, time.Millisecond); {
		}
	}()
	for expired := false; ; {
		select {
		case <-ended:
			err := n.closeNow(errors.New("node closed"))
			if n.Left() {
				n.noteLeft()
			}
			if cut := n.aborted.Load(); cut > 0 {
				err = errors.Join(err, fmt.Errorf("drain: %d connections did not finish in time", cut))
			}
			n.log.Info("stopped", zap.Error(err))
			return err
		case <-time.After(50 * time.Millisecond):
			if !expired && time.Now().After(n.drainDeadline()) {
				expired = true
				n.cancel(errors.New("drain timed out"))
				n.mu.Lock()
				for _, info := range n.conns {
					if info.conn != nil {
						info.conn.Close()
					}
				}
				n.mu.Unlock()
			}
		}
	}
}

// linger serves the open connections while clients use them: memcache has no way to ask a client to
// reconnect, so only a connection that the client closes costs it no request.
func (n *Node) linger(ctx context.Context) {
	idle := n.inUse().DrainIdle
	if idle == 0 {
		return
	}
	n.lingering.Store(true)
	n.stopAccepting()
	n.log.Info("serving open connections until they are idle", zap.Int64("connections", n.curConns.Load()))
	ctx, cancel := context.WithDeadline(ctx, n.drainDeadline().Add(-time.Second)) // the rest is for the drain
	defer cancel()
	var read uint64
	for active := time.Now(); n.curConns.Load() > 0 && time.Since(active) < idle && sleep(ctx, lastRead); {
		if now := n.totals().n[bytesRead]; now != read {
			read, active = now, time.Now()
		}
	}
}

func (n *Node) drainDeadline() time.Time { return time.Unix(0, n.drainUntil.Load()) }

// wakeConns interrupts the reads of sessions on goroutines, so that they notice the drain.
func (n *Node) wakeConns() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, info := range n.conns {
		if info.conn != nil {
			info.conn.SetReadDeadline(time.Now().Add(lastRead))
		}
	}
}

func (n *Node) stopAccepting() {
	for _, l := range n.listeners {
		l.Close()
	}
	n.accepting.Wait()
}

// closeNow closes what Open has opened, in reverse order.
func (n *Node) closeNow(cause error) error {
	n.draining.Store(true)
	n.stopAccepting()
	for _, l := range n.loops {
		l.wake()
		<-l.done
	}
	n.background.Wait()
	n.cancel(cause)
	n.watching.Wait()
	if n.old != nil {
		n.old.close()
	}
	var errs []error
	errs = append(errs, n.admin.Close())
	n.closing.Do(func() { errs = append(errs, n.closeShards()) })
	n.room.Close()
	n.closeTLS()
	if f := n.gossipKeys.Load(); f != nil {
		f.Close()
	}
	if n.logins.users != nil {
		n.logins.users.Close()
	}
	if t := n.tracer.Swap(nil); t != nil {
		t.exporter.Close()
	}
	return errors.Join(errs...)
}
