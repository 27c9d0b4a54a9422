package controller

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/admin"
)

// shardSet holds the shards of a controller, and finds the one that has a key.
type shardSet struct {
	env     *env
	storage *storage

	// root is the one shard or, if there are several, the directory; keeper then has the others. They
	// change once if a running cluster is resharded, keeper first, while gate holds all commands.
	root   atomic.Pointer[shard]
	keeper atomic.Pointer[keeper]
	gate   gate
}

// portOpener returns the port of the cluster for an engine; see [consistency.Options].
type portOpener = func(id uint64, kind string) (*cluster.Port, error)

// open opens the one shard, or the directory of several. Its engine calls openCluster.
func (set *shardSet) open(ctx context.Context, openCluster portOpener) (err error) {
	cfg, st := &set.env.cfg, set.storage
	if cfg.sharded() {
		return set.openSeveral(ctx, openCluster)
	}
	sh := &shard{peers: !cfg.Alone()}
	if sh.backend, sh.release, err = st.backends[""].Whole(); err != nil {
		return err
	}
	if err := st.monitorDisk(); err != nil {
		return errors.Join(err, sh.release())
	}
	o := st.engineOptions(sh, cfg.dataDir())
	o.OpenCluster = openCluster
	if err := sh.open(ctx, cfg, cfg.Level, o); err != nil {
		return err
	}
	sh.fresh.configure(cfg.Reads)
	set.env.monitorFatal(sh.fatal)
	st.checkForeignKeys(sh)
	set.root.Store(sh)
	return nil
}

// openSeveral joins or bootstraps a cluster with several shards.
func (set *shardSet) openSeveral(ctx context.Context, openCluster portOpener) error {
	cfg, st := &set.env.cfg, set.storage
	if err := errors.Join(st.monitorDisk(), st.removeUnfinished()); err != nil {
		return err
	}
	k, err := openKeeper(ctx, st, &set.gate, founding{cfg.Shards, cfg.Replicas, cfg.Expect, cfg.NoHashTags}, nil, openCluster)
	if err != nil {
		return err
	}
	set.switchTo(k)
	return st.becomeSharded(cfg.Shards)
}

// switchTo switches clients and the admin API to the shards of k.
func (set *shardSet) switchTo(k *keeper) {
	set.keeper.Store(k)
	set.root.Store(k.directory)
	k.goLive()
}

// awaitForwarded gives peers that forward commands the same grace period as clients, so that they
// switch to another holder. began is the start of the drain.
func (set *shardSet) awaitForwarded(began time.Time) {
	k := set.keeper.Load()
	for k != nil && (k.executing.Load() > 0 || time.Since(began) < drainGrace) && sleep(set.env.ctx, time.Millisecond) {
	}
}

// close closes the engines and the cluster, as far as they are open.
func (set *shardSet) close() error {
	var errs []error
	k := set.keeper.Load()
	if k != nil {
		errs = append(errs, k.close())
	} else if sh := set.root.Load(); sh != nil {
		errs = append(errs, sh.close())
	}
	if c := set.env.cluster.Load(); c != nil {
		if k != nil { // else the one engine has done that
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			_ = c.Leave(ctx) // a peer that misses it considers this controller failed
		}
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// service is what serves the level: the one shard, or the keeper of several.
type service interface {
	Ready() <-chan struct{}
	Health() error
}

func (set *shardSet) service() service {
	if k := set.keeper.Load(); k != nil {
		return k
	}
	return set.root.Load()
}

// awaitReady returns when the level is served.
func (set *shardSet) awaitReady(ctx context.Context) error {
	select {
	case <-set.service().Ready():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", set.service().Health(), context.Cause(ctx))
	}
}

// route returns the shard of key, nil if it is not local, and sets the hash of the key if it has
// none.
func (set *shardSet) route(key *attune.Key) *shard {
	sh := set.root.Load()
	if k := set.keeper.Load(); k != nil {
		routes := k.routes.Load()
		return routes.local[routes.number(key)]
	}
	if key.Hash == (attune.KeyHash{}) {
		key.Hash = sh.replica.Hash(key.Text)
	}
	return sh
}

// count is the number of shards that clients use.
func (set *shardSet) count() int {
	if k := set.keeper.Load(); k != nil {
		return len(k.numbers())
	}
	return set.env.cfg.Shards
}

// level returns the consistency level of the default keyspace.
func (set *shardSet) level() consistency.Level {
	if plan := set.plan(); plan != nil {
		return levelOf(plan.Spaces.Of(nil))
	}
	return set.env.cfg.Level
}

// plan returns the map of shards that clients use, or nil.
func (set *shardSet) plan() *placement.Map {
	if k := set.keeper.Load(); k != nil {
		return k.routes.Load().plan
	}
	return nil
}

// now returns the time for responses, in unix milliseconds.
func (set *shardSet) now() int64 { return set.root.Load().engine.Now() }

// serving returns the replicas that clients use.
func (set *shardSet) serving() iter.Seq[*shard] {
	root := set.root.Load() // first, as in route: without a keeper it is not the directory
	if k := set.keeper.Load(); k != nil {
		return k.routes.Load().serving()
	}
	return (&routes{local: []*shard{root}}).serving()
}

// list returns the local shards for the admin API; nil until one is open.
func (set *shardSet) list() []admin.Shard {
	root := set.root.Load()
	if k := set.keeper.Load(); k != nil {
		return *k.published.Load()
	}
	if root == nil {
		return nil
	}
	return []admin.Shard{*root.adminView()}
}
