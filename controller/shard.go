package controller

import (
	"context"
	"errors"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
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

// open opens the engine of a shard that has its backend. On error the backend is closed.
func (sh *shard) open(ctx context.Context, cfg *Config, level consistency.Level, o consistency.Options) (err error) {
	if sh.engine, err = consistency.Open(ctx, level, o); err != nil {
		return errors.Join(err, sh.release())
	}
	sh.level, sh.remote = level, !sh.replica.Immediate()
	sh.alone = !sh.remote && !sh.peers && cfg.wrap == nil
	if e, ok := sh.engine.(interface{ Fatal() <-chan error }); ok {
		sh.fatal = e.Fatal()
	}
	if e, ok := sh.engine.(interface{ Due(expires int64) bool }); ok {
		sh.due = e.Due
	}
	sh.group, _ = sh.engine.(consistency.Group)
	sh.leaver, _ = sh.engine.(consistency.Leaver)
	if cfg.wrap != nil {
		sh.engine = cfg.wrap(sh.engine)
	}
	return nil
}

// Ready returns a channel that is closed when the engine is ready.
func (sh *shard) Ready() <-chan struct{} { return sh.engine.Ready() }

// gossips reports whether replicas respond without coordination, and so may lag.
func (sh *shard) gossips() bool { return sh.level >= consistency.Causal }

// gossiping returns the engine of a shard whose replicas gossip.
func (sh *shard) gossiping() (consistency.Gossiping, bool) {
	g, ok := sh.leaver.(consistency.Gossiping)
	return g, ok
}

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

// hashed returns key with its hash.
func (sh *shard) hashed(key attune.Key) attune.Key {
	if key.Hash == (attune.KeyHash{}) {
		key.Hash = sh.replica.Hash(key.Text)
	}
	return key
}

// has reports whether a key has an item in the replica.
func (sh *shard) has(key attune.Key, bump bool) bool {
	it := sh.replica.Peek(sh.hashed(key), bump)
	return it.Live(sh.engine.Now())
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

// awaitBarrier waits for a barrier of an engine.
func awaitBarrier(ctx context.Context, timeout time.Duration, request func(*attune.Call) bool) error {
	c := new(attune.Call)
	if err := await(ctx, timeout, c, request); err != nil {
		return err
	}
	return c.Err
}

// sync makes replicas converge: once it has returned on all of them, each has every write that was
// acknowledged before, and issues newer versions. At the ordered levels that holds for this replica as
// soon as it returns.
func (sh *shard) sync(ctx context.Context) error {
	if g, ok := sh.gossiping(); ok {
		if err := awaitBarrier(ctx, copyTimeout, g.Sync); err != nil {
			return err
		}
		g.AdoptVersions()
		return g.Replicated(ctx)
	}
	// A barrier at the sequential level does not wait for a quorum; a write without effect does.
	_, err := sh.do(ctx, attune.Op{Verb: attune.Delete, Key: sh.key(reserved + "sync")})
	return err
}

// tune applies the settings of c and of its keyspace to a shard, but for the memory.
func (sh *shard) tune(c *Config, k *keyspace.Keyspace) {
	sh.fresh.configure(k.Reads.Or(c.Reads))
	sh.replica.SetEviction(c.evictionOf(k))
	consistency.Tune(sh.engine, consistency.Tuning{
		MaxItem: c.maxItemOf(k), WriteAcks: c.WriteAcks, MaxSkew: c.MaxSkew, TombstoneMaxAge: c.TombstoneMaxAge,
	})
}
