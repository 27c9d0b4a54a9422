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
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/internal/otlp"
	"github.com/attunekv/attune/internal/reread"
	"github.com/attunekv/attune/internal/room"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// Node is one controller: a memcache server over an engine, a replica and a
// backend.
type Node struct {
	cfg     Config                 // at the start
	conf    atomic.Pointer[Config] // see inUse
	log     *zap.Logger
	started time.Time
	ctx     context.Context // ends with the node; that of commands
	cancel  context.CancelCauseFunc

	// shards has the one shard or, if there are several, the directory, and keeper the others.
	shards []*shard
	keeper *keeper
	old    *oldFleet   // nil without warm-from; set before clients are served
	room   *room.Watch // on the disks that are written to; nil if there are none
	// cluster is set while the engine still joins or bootstraps it, and later.
	cluster atomic.Pointer[cluster.Cluster]
	// engines are those of the replicas here, once one is open.
	engines   atomic.Pointer[[]admin.Shard]
	opened    atomic.Bool             // Open is done: before, only the admin address answers
	giveUp    context.CancelCauseFunc // ends Open
	fatal     chan error              // has room for one
	events    admin.Events            // of log
	admin     *admin.Server
	adminAddr string // as bound; empty without one
	discovery discovery
	// certificates are those of all ports.
	certificates certificates
	gossipKeys   atomic.Pointer[reread.Files] // nil without a file, and before there is a cluster
	plainGossip  atomic.Bool                  // gossip also accepts plain text
	logins       logins
	shaking      atomic.Int64 // clients in their TLS handshake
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

	draining   atomic.Bool
	drainUntil atomic.Int64  // unix nanoseconds, set before draining
	cut        atomic.Int64  // connections closed at the end of the drain before all their commands were answered
	stop       chan struct{} // closed by a client with shutdown, or an operator with leave
	stopOnce   sync.Once
	left       atomic.Bool // an operator removed this node from its cluster

	mu    sync.Mutex
	conns map[uint64]*connInfo // guarded by mu
	hosts map[string]int       // how many connections each has; guarded by mu

	tracer      atomic.Pointer[tracer] // nil: nothing is exported
	traceCounts otlp.Counts
	logSample   logSample

	connIDs       atomic.Uint64
	curConns      atomic.Int64
	totalConns    atomic.Uint64
	rejectedConns atomic.Uint64
	idleConns     atomic.Uint64           // closed by idle-timeout
	resetAt       atomic.Pointer[figures] // what `stats reset` subtracts
}

// shard is an engine and its replica.
type shard struct {
	number  int // from 1, where there are several; 0 is the directory
	engine  consistency.Engine
	group   consistency.Group // the same, if its replicas agree by a quorum; else nil
	leaver  consistency.Leaver
	replica *replica.Replica
	backend kvadapter.Backend
	// remote says that bytes are outside this process: what is not at hand is
	// fetched, and the session waits.
	remote bool
	// peers says that there may be others who have bytes that are out of reach here.
	peers bool
	// alone says that engine and values depend on this process only: a request waits for nothing,
	// so it gets no deadline, and a barrier changes nothing, so the clock need not be read again
	// after it. Both cost a tenth of a small read.
	alone bool
	// due reports whether an item should have expired although it is live by the clock of the
	// engine: then Recover returns the current state. Nil: that clock never stands still.
	due func(expires int64) bool
}

// connInfo is the state of a connection that is used outside its session.
type connInfo struct {
	remote, local string
	active        atomic.Int64 // unix seconds of the last input
	conn          net.Conn     // nil if an event loop serves it
}

// Open starts a node. The node serves when Open returns: in a cluster that is when it is a full
// member, for which it waits until ctx ends. On error nothing is left running.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	n := &Node{
		cfg:     cfg,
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
	ctx, n.giveUp = context.WithCancelCause(ctx)
	defer n.giveUp(nil)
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
		{"store", n.openShard},
		{"event loops", n.openLoops},
		{"cluster", n.awaitReady},
		{"warm-from", n.openOldFleet},
		{"listen", n.openListeners},
		{"ports", n.warnUnprotected},
	} {
		if err := part.open(ctx); err != nil {
			n.closeNow(errors.New("start failed"))
			return nil, fmt.Errorf("%s: %w", part.name, err)
		}
	}
	n.opened.Store(true)
	n.log.Info("serving",
		zap.Stringer("level", cfg.Level),
		zap.Strings("listen", n.Addrs()),
		zap.String("admin", n.AdminAddr()),
		zap.String("backend", cfg.Backend))
	return n, nil
}

func (n *Node) openShard(ctx context.Context) error {
	if n.cfg.Shards > 1 {
		return n.openKeeper(ctx)
	}
	if err := n.checkOneShard(); err != nil {
		return err
	}
	backend, err := kvadapter.Open(n.cfg.Backend, kvadapter.Log(n.log), kvadapter.TLSFiles(n.openFiles))
	if err != nil {
		return err
	}
	n.watchFleet(backend)
	_, inProcess := backend.(kvadapter.Memory)
	alone := n.cfg.Alone()
	sh := &shard{backend: backend, remote: !inProcess, peers: !alone}
	sh.alone = inProcess && alone && n.cfg.wrap == nil
	full, err := n.watchRoom()
	if err != nil {
		return errors.Join(err, backend.Close())
	}
	sh.engine, err = consistency.Open(ctx, n.cfg.Level, n.engineOptions(sh, 0, full))
	if err != nil {
		n.room.Close()
		return errors.Join(err, backend.Close())
	}
	sh.opened(n)
	n.lookForForeigners(sh)
	n.shards = append(n.shards, sh)
	n.engines.Store(&[]admin.Shard{{Engine: sh.engine, Replica: sh.replica, Backend: backend}})
	return nil
}

// engineOptions are those of the engine of sh, which sets the replica of that. number is that of
// the shard if there are several. full says why a disk has no room; nil: none is written to.
func (n *Node) engineOptions(sh *shard, number int, full func() error) consistency.Options {
	return consistency.Options{
		OpenReplica: func(o replica.Options) (*replica.Replica, error) {
			o.Backend, o.MemoryLimit, o.HotCache = sh.backend, n.cfg.MemoryLimit, n.cfg.HotCache
			if n.keeper != nil {
				o.MemoryLimit = n.keeper.quota(number, o.MemoryLimit)
			}
			sh.replica = replica.Open(o)
			return sh.replica, nil
		},
		Alone:       n.cfg.Alone(),
		Node:        n.cfg.Name,
		MaxItem:     n.cfg.MaxItemSize,
		OpenCluster: n.openCluster,
		Expect:      n.cfg.Expect,
		DataDir:     n.shardDir(number),
		Full:        full,
		Sync:        n.cfg.Sync,
		WriteAcks:   n.cfg.WriteAcks, MaxSkew: n.cfg.MaxSkew, TombstoneMaxAge: n.cfg.TombstoneMaxAge,
		RepairRate: n.cfg.RepairRate,
		Trace: func(span attune.SpanContext, ops []attune.Op) *attune.Trace {
			return n.traceFor(number, span, ops)
		},
		Log: n.log,
	}
}

// opened completes a shard whose engine is open.
func (sh *shard) opened(n *Node) {
	if g, ok := sh.engine.(interface{ Fatal() <-chan error }); ok && (sh.number == 0 || n.cfg.Level >= consistency.Causal) {
		n.watch(g.Fatal())
	}
	if e, ok := sh.engine.(interface{ Due(expires int64) bool }); ok {
		sh.due = e.Due
	}
	sh.group, _ = sh.engine.(consistency.Group)
	sh.leaver, _ = sh.engine.(consistency.Leaver)
	if n.cfg.wrap != nil {
		sh.engine = n.cfg.wrap(sh.engine)
	}
}

// watchRoom watches the disks that this node writes to. full says that one has too little space; it
// is nil if there are none.
func (n *Node) watchRoom() (full func() error, err error) {
	dir := n.cfg.dataDir()
	if dir == "" {
		return nil, nil
	}
	if err := os.MkdirAll(dir, 0o700); errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("data-dir: %w: this process must be allowed to read and write the directory and all files in it", err)
	} else if err != nil {
		return nil, fmt.Errorf("data-dir: %w", err)
	}
	dirs := []room.Reserved{{Dir: dir, Reserve: room.Reserve}}
	if bytes, reserve := kvadapter.PebbleDir(n.cfg.Backend); bytes != "" {
		if filepath.Clean(bytes) == filepath.Clean(dir) {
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
	return n.room.Err, nil
}

// awaitReady returns when the level is served.
func (n *Node) awaitReady(ctx context.Context) error {
	if k := n.keeper; k != nil {
		select {
		case <-k.ready:
			return nil
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", k.Health(), context.Cause(ctx))
		}
	}
	for _, sh := range n.shards {
		select {
		case <-sh.engine.Ready():
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", sh.engine.Health(), context.Cause(ctx))
		}
	}
	return nil
}

func (n *Node) openLoops(context.Context) (err error) {
	if n.cfg.goroutines {
		return nil
	}
	n.loops, err = newLoops(n)
	return err
}

// route returns the shard of key, nil if that is not here, and sets the hash of the key if it has
// none.
func (n *Node) route(key *attune.Key) *shard {
	if n.keeper != nil {
		return n.keeper.routes.Load().local[n.keeper.number(key)]
	}
	sh := n.shards[0]
	if key.Hash == (attune.KeyHash{}) {
		key.Hash = sh.replica.Hash(key.Text)
	}
	return sh
}

// here lists the replicas of this node, that of the directory included.
func (n *Node) here() []*shard {
	if n.keeper != nil {
		return n.keeper.here()
	}
	return n.shards
}

// now returns the time for responses, in unix milliseconds.
func (n *Node) now() int64 { return n.shards[0].engine.Now() }

// Ready returns why the node does not serve its level, or nil.
func (n *Node) Ready() error {
	if n.draining.Load() {
		return errors.New("draining")
	}
	if !n.opened.Load() {
		return n.opening()
	}
	health := n.shards[0].engine.Health
	if n.keeper != nil {
		health = n.keeper.Health
	}
	if err := health(); err != nil {
		return fmt.Errorf("level %v is not served: %w", n.cfg.Level, err)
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
	// lastCall is how long after that a session rejects commands before it is closed. If it were
	// closed at once, a client that has just sent a command would not know whether it was executed.
	lastCall = 200 * time.Millisecond
)

// errLeaving: the command was not executed.
var errLeaving = errors.New("not ready: this controller is stopping")

// Close drains the node, within DrainTimeout and until ctx ends: it accepts no more connections,
// finishes the commands it received, rejects further ones and closes their connections, then stops
// the admin API, the engine and the backend. The error says what was interrupted.
func (n *Node) Close(ctx context.Context) error {
	n.drainUntil.Store(time.Now().Add(n.inUse().DrainTimeout).UnixNano())
	n.draining.Store(true)
	n.log.Info("draining", zap.Int64("connections", n.curConns.Load()), zap.Stringer("timeout", n.inUse().DrainTimeout))
	stop := context.AfterFunc(ctx, func() { n.drainUntil.Store(time.Now().UnixNano()) })
	defer stop()
	n.stopAccepting()

	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for _, l := range n.loops {
			l.wake()
		}
		n.wakeConns()
		for _, l := range n.loops {
			<-l.done
		}
		n.background.Wait()
	}()
	for expired := false; ; {
		select {
		case <-ended:
			err := n.closeNow(errors.New("node closed"))
			if n.Left() {
				n.noteLeft()
			}
			if cut := n.cut.Load(); cut > 0 {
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
	if n.keeper != nil {
		errs = append(errs, n.keeper.close())
	}
	for _, sh := range n.shards {
		errs = append(errs, sh.engine.Close())
		errs = append(errs, sh.backend.Close())
	}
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
