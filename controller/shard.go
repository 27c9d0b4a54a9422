package controller

import (
	"context"
	"errors"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// shard is an engine and its replica.
type shard struct {
	number  int // from 1, where there are several; 0 is the directory
	shares  int // among about how many shards the buffers of this controller are divided
	level   consistency.Level
	fresh   freshness
	engine  consistency.Engine
	fatal   <-chan error      // of the engine; nil if it has none
	group   consistency.Group // the same, if its replicas agree by a quorum; else nil
	leaver  consistency.Leaver
	replica *replica.Replica
	backend kvadapter.Backend
	release func() error // closes backend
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

// openShards opens the backend, and the one shard or the directory of several.
func (n *Node) openShards(ctx context.Context) (err error) {
	n.backends = make(map[string]*kvadapter.Shards)
	for name, spec := range n.cfg.backends() {
		b, err := kvadapter.OpenShards(spec, kvadapter.Log(n.log), kvadapter.TLSFiles(n.openFiles))
		if err != nil {
			return err
		}
		n.backends[name] = b
		n.watchFleet(b.Fleet())
	}
	n.repairRate.SetRate(n.cfg.RepairRate)
	if n.cfg.sharded() {
		return n.openSeveral(ctx)
	}
	sh := &shard{peers: !n.cfg.Alone()}
	if sh.backend, sh.release, err = n.backends[""].Whole(); err != nil {
		return err
	}
	if err := n.watchRoom(); err != nil {
		return errors.Join(err, sh.release())
	}
	if err := sh.open(ctx, n, n.cfg.Level, n.engineOptions(sh, n.cfg.dataDir())); err != nil {
		return err
	}
	sh.fresh.configure(n.cfg.Reads)
	n.watch(sh.fatal)
	n.lookForForeigners(sh)
	n.root.Store(sh)
	n.engines.Store(&[]admin.Shard{*sh.shown()})
	return nil
}

// closeShards closes the engines, the cluster and the backend, as far as they are open.
func (n *Node) closeShards() error {
	errs := []error{n.resharder.close()}
	if k := n.keeper.Load(); k != nil {
		errs = append(errs, k.close())
	} else if sh := n.root.Load(); sh != nil {
		errs = append(errs, sh.close())
	}
	if c := n.cluster.Load(); c != nil {
		if n.keeper.Load() != nil { // else the one engine has done that
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			_ = c.Leave(ctx) // a peer that misses it takes this controller for failed
		}
		errs = append(errs, c.Close())
	}
	for _, b := range n.backends {
		errs = append(errs, b.Close())
	}
	return errors.Join(errs...)
}

// engineOptions are those of the engine of sh, which sets the replica of that. dir is that of its
// files, "" for none.
func (n *Node) engineOptions(sh *shard, dir string) consistency.Options {
	c := n.inUse()
	o := consistency.Options{
		OpenReplica: func(o replica.Options) (*replica.Replica, error) {
			o.Backend, o.MemoryLimit, o.HotCache, o.Shares = sh.backend, c.MemoryLimit, c.HotCache, sh.shares
			sh.replica = replica.Open(o)
			return sh.replica, nil
		},
		Alone: c.Alone(), Node: c.Name, Expect: c.Expect, OpenCluster: n.openCluster,
		DataDir: dir, Sync: c.Sync, Shares: sh.shares,
		MaxItem: c.MaxItemSize, WriteAcks: c.WriteAcks, MaxSkew: c.MaxSkew, TombstoneMaxAge: c.TombstoneMaxAge,
		RepairRate: &n.repairRate,
		Trace: func(span attune.SpanContext, ops []attune.Op) *attune.Trace {
			return n.traceFor(sh.number, span, ops)
		},
		Log: n.log,
	}
	if n.room != nil {
		o.Full = n.room.Err
	}
	return o
}

// open opens the engine of a shard that has its backend. On error the backend is closed.
func (sh *shard) open(ctx context.Context, n *Node, level consistency.Level, o consistency.Options) (err error) {
	if sh.engine, err = consistency.Open(ctx, level, o); err != nil {
		return errors.Join(err, sh.release())
	}
	sh.level, sh.remote = level, !sh.replica.Immediate()
	sh.alone = !sh.remote && !sh.peers && n.cfg.wrap == nil
	if e, ok := sh.engine.(interface{ Fatal() <-chan error }); ok {
		sh.fatal = e.Fatal()
	}
	if e, ok := sh.engine.(interface{ Due(expires int64) bool }); ok {
		sh.due = e.Due
	}
	sh.group, _ = sh.engine.(consistency.Group)
	sh.leaver, _ = sh.engine.(consistency.Leaver)
	if n.cfg.wrap != nil {
		sh.engine = n.cfg.wrap(sh.engine)
	}
	return nil
}

// Ready is that of the engine.
func (sh *shard) Ready() <-chan struct{} { return sh.engine.Ready() }

// gossips reports whether replicas answer by themselves, and may lack what others have. Then the
// Session of a connection has the id of the controller that it used last for the shard.
func (sh *shard) gossips() bool { return sh.level >= consistency.Causal }

func (sh *shard) close() error { return errors.Join(sh.engine.Close(), sh.release()) }

// shown returns the shard as package admin sees it; nil for nil.
func (sh *shard) shown() *admin.Shard {
	if sh == nil {
		return nil
	}
	return &admin.Shard{Number: sh.number, Engine: sh.engine, Replica: sh.replica, Backend: sh.backend}
}

func (sh *shard) key(text string) attune.Key {
	return attune.Key{Text: []byte(text), Hash: sh.replica.Hash([]byte(text))}
}

// await makes a request to an engine, and waits for its results. timeout 0 is none but that of ctx.
func await(ctx context.Context, timeout time.Duration, c *attune.Call, request func(*attune.Call) bool) error {
	answered := make(chan struct{})
	c.Ctx, c.Done = ctx, func() { close(answered) }
	if timeout > 0 {
		c.Deadline = time.Now().Add(timeout)
	}
	if request(c) {
		return nil
	}
	select {
	case <-answered:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// write executes ops, and returns when this replica has their changes.
func (sh *shard) write(ctx context.Context, timeout time.Duration, ops ...attune.Op) ([]attune.Result, error) {
	c := &attune.Call{Ops: ops, Res: make([]attune.Result, len(ops))}
	if err := await(ctx, timeout, c, sh.engine.Write); err != nil {
		return nil, err
	}
	return c.Res, consistency.Barrier(ctx, sh.engine, c.Session, timeout)
}

// ownTimeout bounds a write of an item of the controllers' own.
const ownTimeout = 3 * time.Second

// do is write of one op, whose failure is the error.
func (sh *shard) do(ctx context.Context, op attune.Op) (attune.Status, error) {
	res, err := sh.write(ctx, ownTimeout, op)
	if err != nil {
		return attune.Failed, err
	}
	return res[0].Status, res[0].Err
}

// sync makes replicas equal: once it has returned on all of them, each has every write that was
// acknowledged before. At the ordered levels that holds for this one at once.
func (sh *shard) sync(ctx context.Context) error {
	if g, ok := sh.leaver.(consistency.Gossiping); ok {
		return g.Replicated(ctx)
	}
	// A barrier at the sequential level does not wait for a quorum; a write without effect does.
	_, err := sh.do(ctx, attune.Op{Verb: attune.Delete, Key: sh.key(reserved + "sync")})
	return err
}
