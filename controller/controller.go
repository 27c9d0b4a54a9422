package controller

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/internal/budget"
)

// Node is one controller: a memcache server over an engine, a replica and a backend. It connects the
// parts, opens and closes them, and reports on them.
type Node struct {
	env

	certificates certificates
	logins       logins
	tracing      tracing
	storage      storage
	shards       shardSet
	resharder    resharder
	old          *oldFleet // nil without warm-from; set before clients are served
	discovery    discovery
	server       *server
	admin        *admin.Server
	adminAddr    string       // as bound; empty without one
	events       admin.Events // of log
	logSample    logSample

	reconfiguring sync.Mutex              // held while conf is replaced
	resetAt       atomic.Pointer[figures] // what `stats reset` subtracts
	stop          chan struct{}           // closed by a client with shutdown, or an operator with leave
	stopOnce      sync.Once
	closing       sync.Once
	left          atomic.Bool // an operator removed this node from its cluster
}

// newNode connects the parts of a node, of which none is open yet.
func newNode(cfg Config, l *layout) *Node {
	n := &Node{
		env:  env{cfg: cfg, started: time.Now(), budget: budget.New(cfg.MemoryLimit), stripes: make(stripes, 8), fatal: make(chan error, 1)},
		stop: make(chan struct{}),
	}
	n.conf.Store(&n.cfg)
	n.ctx, n.cancel = context.WithCancelCause(context.Background())
	n.logSample.set(cfg.LogSample)
	n.log = cfg.Log.With(zap.String("node", cfg.Name)).WithOptions(zap.WrapCore(n.logSample.thin), zap.WrapCore(n.events.Keep))
	n.resetAt.Store(new(figures))

	n.certificates = certificates{cfg: &n.cfg, log: n.log}
	n.tracing = tracing{cfg: &n.cfg, log: n.log}
	n.storage = storage{env: &n.env, tracing: &n.tracing, layout: l}
	n.shards = shardSet{env: &n.env, storage: &n.storage, gate: gate{stripes: n.stripes}}
	n.resharder = resharder{env: &n.env, shards: &n.shards, storage: &n.storage, ready: n.Ready}
	n.server = newServer(&n.env, &n.certificates, n.newSession)
	n.admin = n.newAdmin()
	return n
}

// newSession returns the session of a client, which counts in c.
func (n *Node) newSession(c *counters) *session {
	s := &session{env: &n.env, shards: &n.shards, logins: &n.logins, tracing: &n.tracing, old: n.old, inspector: n}
	s.init(c)
	return s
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

// Open is [Open] within a simulation.
func (sim Simulation) Open(ctx context.Context, cfg Config) (*Node, error) {
	cfg.sim = sim
	return Open(ctx, cfg)
}

func open(outer context.Context, cfg Config, l *layout) (*Node, error) {
	if err := cfg.Validate(); err != nil { // with the shards that were found
		return nil, err
	}
	ctx, giveUp := context.WithCancelCause(outer)
	defer giveUp(nil)
	n := newNode(cfg, l)
	n.abortOpen = giveUp
	n.tracing.configure(&n.cfg)
	for _, part := range []struct {
		name string
		open func(ctx context.Context) error
	}{
		{"certificates", n.certificates.check},
		{"auth-file", n.openUsers},
		{"admin", n.openAdmin},
		{"listen", n.server.tryListen},
		{"store", n.openShards},
		{"shards", n.resharder.resume},
		{"event loops", n.openLoops},
		{"cluster", n.shards.awaitReady},
		{"shards", n.resharder.awaitPeers},
		{"warm-from", n.openOldFleet},
		{"listen", n.server.openListeners},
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
	n.watching.Go(n.shards.measureAges)
	n.opened.Store(true)
	n.log.Info("serving",
		zap.Stringer("level", n.shards.level()),
		zap.Strings("listen", n.Addrs()),
		zap.String("admin", n.AdminAddr()),
		zap.String("backend", cfg.Backend))
	return n, nil
}

func (n *Node) openUsers(context.Context) error {
	return n.logins.open(n.cfg.AuthFile, n.log, func() {
		n.reconfiguring.Lock()
		defer n.reconfiguring.Unlock()
		c := *n.inUse()
		n.conf.Store(&c) // a new pointer makes sessions reload their user's permissions
	})
}

func (n *Node) openShards(ctx context.Context) error {
	if err := n.storage.openBackends(&n.certificates); err != nil {
		return err
	}
	return n.shards.open(ctx, n.openCluster)
}

func (n *Node) openLoops(context.Context) error {
	return n.server.openLoops(n.shards.root.Load().alone)
}

func (n *Node) openOldFleet(ctx context.Context) (err error) {
	if n.shards.keeper.Load() == nil {
		n.old, err = openOldFleet(ctx, &n.env, n.shards.root.Load())
	}
	return err
}

// Ready returns why the node does not serve its level, or nil.
func (n *Node) Ready() error {
	if n.draining.Load() || n.server.lingering.Load() {
		return errors.New("draining")
	}
	if !n.opened.Load() {
		return n.opening()
	}
	if n.shards.gate.state.Load() == gateRejecting {
		return errUndecided
	}
	if err := n.shards.service().Health(); err != nil {
		return fmt.Errorf("level %v is not served: %w", n.shards.level(), err)
	}
	return nil
}

// Addrs lists the client addresses, as bound.
func (n *Node) Addrs() []string { return n.server.addrs() }

// AdminAddr is the HTTP address as bound, or "".
func (n *Node) AdminAddr() string { return n.adminAddr }

// Log is the log of this node: that of its Config, and the events of the web page.
func (n *Node) Log() *zap.Logger { return n.log }

// Reloaded records for /config and /metrics that the settings were read again, and why the previous
// ones stay in use, if they do.
func (n *Node) Reloaded(err error) { n.admin.Reloaded(err) }

// ShutdownAsked is closed when a client sent `shutdown`, or an operator used `attune leave`.
func (n *Node) ShutdownAsked() <-chan struct{} { return n.stop }

// Close drains the node, within DrainTimeout and until ctx ends: it accepts no more connections,
// finishes the commands it received, rejects further ones and closes their connections, then stops
// the admin API, the engine and the backend. Before all that, a node without a data directory
// hands over the shards of which it has the last copy, for as long as that makes progress and ctx lasts. The
// error says what was interrupted or lost.
func (n *Node) Close(ctx context.Context) error {
	var lost error
	if k := n.shards.keeper.Load(); k != nil && n.cfg.dataDir() == "" {
		lost = k.handOverLastCopies(ctx)
	}
	interrupted := n.server.drain(ctx, n.shards.awaitForwarded)
	err := errors.Join(lost, n.closeNow(errors.New("node closed")), interrupted)
	if n.Left() {
		n.noteLeft()
	}
	n.log.Info("stopped", zap.Error(err))
	return err
}

// Abandon stops the node without a drain. A simulation uses it to free what a killed controller has
// opened.
func (n *Node) Abandon() error { return n.closeNow(errors.New("node abandoned")) }

// closeNow closes what Open has opened, in reverse order.
func (n *Node) closeNow(cause error) error {
	n.server.close()
	n.cancel(cause)
	n.watching.Wait()
	if n.old != nil {
		n.old.close()
	}
	err := n.admin.Close()
	n.closing.Do(func() { err = errors.Join(err, n.resharder.close(), n.shards.close(), n.storage.close()) })
	n.certificates.close()
	n.logins.close()
	n.tracing.close()
	return err
}
