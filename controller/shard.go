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
	shares  int // approximate number of shards that share this controller's buffers
	level   consistency.Level
	fresh   freshness
	engine  consistency.Engine
	fatal   <-chan error      // of the engine; nil if it has none
	group   consistency.Group // the engine, if it is quorum-based; else nil
	leaver  consistency.Leaver
	replica *replica.Replica
	backend kvadapter.Backend
	release func() error // closes backend
	// remote is set if the backend is outside this process: the session waits while values that are
	// not in memory are fetched.
	remote bool
	// peers is set if peers may have values that are unavailable locally.
	peers bool
	// alone is set if engine and values depend on this process only. A request never waits, so it
	// gets no deadline, and a barrier changes nothing, so the clock need not be read again after it.
	// Both cost a tenth of a small read.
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
	if err := n.monitorDisk(); err != nil {
		return errors.Join(err, sh.release())
	}
	if err := sh.open(ctx, n, n.cfg.Level, n.engineOptions(sh, n.cfg.dataDir())); err != nil {
		return err
	}
	sh.fresh.configure(n.cfg.Reads)
	n.monitorFatal(sh.fatal)
	n.checkForeignKeys(sh)
	n.root.Store(sh)
	n.engines.Store(&[]admin.Shard{*sh.adminView()})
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
			_ = c.Leave(ctx) // a peer that misses it considers this controller failed
		}
		errs = append(errs, c.Close())
	}
	for _, b := range n.backends {
		errs = append(errs, b.Close())
	}
	return errors.Join(errs...)
}

// engineOptions returns the options for the engine of sh; opening the engine sets sh.replica. dir is
// its data directory, "" for none.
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

// Ready returns a channel that is closed when the engine is ready.
func (sh *shard) Ready() <-chan struct{} { return sh.engine.Ready() }

// gossips reports whether replicas respond without coordination, and so may lag. Then the Session of
// a connection holds the id of the controller that it last used for the shard.
func (sh *shard) gossips() bool { return sh.level >= consistency.Causal }

func (sh *shard) close() error { return errors.Join(sh.engine.Close(), sh.release()) }

// adminView returns the shard as package admin sees it; nil for nil.
func (sh *shard) adminView() *admin.Shard {
	if sh == nil {
		return nil
	}
	return &admin.Shard{Number: sh.number, Engine: sh.engine, Replica: sh.replica, Backend: sh.backend}
}

func (sh *shard) key(text string) attune.Key {
	return attune.Key{Text: []byte(text), Hash: sh.replica.Hash([]byte(text))}
}

// await makes a request to an engine, and waits for its results. With timeout 0, only ctx limits the
// wait.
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

// internalTimeout bounds a write of an item that the controllers keep for themselves.
const internalTimeout = 3 * time.Second

// do writes one op, and returns its failure as the error.
func (sh *shard) do(ctx context.Context, op attune.Op) (attune.Status, error) {
	res, err := sh.write(ctx, internalTimeout, op)
	if err != nil {
		return attune.Failed, err
	}
	return res[0].Status, res[0].Err
}

// catchUp waits for the barrier CatchUp of a gossip engine.
func (sh *shard) catchUp(ctx context.Context, timeout time.Duration, before string) error {
	c := new(attune.Call)
	if err := await(ctx, timeout, c, func(c *attune.Call) bool { return sh.leaver.(consistency.Gossiping).CatchUp(c, before) }); err != nil {
		return err
	}
	return c.Err
}

// sync makes replicas converge: once it has returned on all of them, each has every write that was
// acknowledged before, and issues newer versions. At the ordered levels that holds for this replica as
// soon as it returns.
func (sh *shard) sync(ctx context.Context) error {
	if g, ok := sh.leaver.(consistency.Gossiping); ok {
		if err := sh.catchUp(ctx, copyTimeout, ""); err != nil {
			return err
		}
		g.AdoptVersions()
		return g.Replicated(ctx)
	}
	// A barrier at the sequential level does not wait for a quorum; a write without effect does.
	_, err := sh.do(ctx, attune.Op{Verb: attune.Delete, Key: sh.key(reserved + "sync")})
	return err
}
