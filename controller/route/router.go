package route

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/controller/warmfrom"
	"github.com/attunekv/attune/internal/resource/workers"
	"github.com/attunekv/attune/internal/transport/wire"
)

// Router sends commands to the replica of their shard, here or on a peer, and executes the commands that peers forward.
// It learns where shards are only from its table.
type Router struct {
	table atomic.Pointer[Table]
	old   atomic.Pointer[warmfrom.Fleet] // nil without warm-from

	// The fields below are zero with one shard, where nothing is forwarded.
	env        *env.Env
	ctx        context.Context // requests are cancelled when it ends
	c          *cluster.Cluster
	id         uint64 // of this controller
	peers      holderStates
	returns    returnLimit
	avoided    avoided
	spread     atomic.Uint64 // counts the connections that have chosen a holder
	forwarding workers.Pool  // runs the requests to peers
	executing  atomic.Int64  // number of requests from peers that are in progress
}

// Single returns the router of a controller with one shard, which has all keys.
func Single(sh *shard.Shard) *Router {
	rt := new(Router)
	rt.Publish(&Table{Root: sh, Local: []*shard.Shard{sh}})
	return rt
}

// NewRouter returns the router of a controller with several shards, and starts to serve the requests of peers. The
// initial table has no map, and has meta, the metadata group, as its root. Requests are cancelled when ctx ends.
func NewRouter(ctx context.Context, e *env.Env, meta *shard.Shard) *Router {
	c := e.Cluster.Load()
	rt := &Router{env: e, ctx: ctx, c: c, id: c.ID(), peers: newHolderStates()}
	if e.Config.Zone != "" {
		c.SetZone(e.Config.Zone)
	}
	rt.Publish(&Table{Root: meta, Local: []*shard.Shard{nil}})
	c.HandleCall(wire.CallExecute, rt.ServeExecute, cluster.Limit(executeLimit))
	peers.HandleJSON(c, wire.CallSwitch, rt.serveSwitch)
	return rt
}

// Table returns the routing table.
func (rt *Router) Table() *Table { return rt.table.Load() }

// Publish replaces the routing table. t must not be modified afterwards.
func (rt *Router) Publish(t *Table) { rt.table.Store(t) }

// UseOldFleet makes the sub-batches that are executed here use old, which may be nil. It is called before clients are served.
func (rt *Router) UseOldFleet(old *warmfrom.Fleet) { rt.old.Store(old) }

// Executing returns how many requests of peers are in progress.
func (rt *Router) Executing() int { return int(rt.executing.Load()) }

// Close returns when all requests to peers have ended. The caller must first cancel the context passed to NewRouter.
func (rt *Router) Close() { rt.forwarding.Close() }

// ExecuteAll executes writes or reads of distinct keys in the shards of a keyspace, which need not be in use by clients yet. It
// returns the newest version of their items, or an error if one fails, or takes longer than timeout. A flush
// and [shard.VersionKey] go to every shard.
func (rt *Router) ExecuteAll(ctx context.Context, to *placement.Space, ops []attune.Op, timeout time.Duration) (version attune.Version, err error) {
	batch := rt.newBlockingBatch()
	defer batch.ticket.Close()
	newest := make(map[int]*subBatch)
	for i := range ops {
		first, last := to.First, to.First+to.ShardCount()-1
		if ops[i].Verb != attune.Flush && string(ops[i].Key.Text) != shard.VersionKey {
			first = rt.Table().NumberIn(to, &ops[i].Key)
			last = first
		}
		for number := first; number <= last; number++ {
			if sub := newest[number]; sub == nil || len(sub.ops) == shard.BatchSize {
				newest[number] = batch.addSub(number, position{})
				newest[number].exec.Timeout = timeout
			}
			newest[number].add(&ops[i], readrule.Rule{})
		}
	}
	rt.send(batch.Batch, batch.subs, nil)
	if err := batch.admit(ctx, time.Now().Add(timeout)); err != nil {
		return 0, err
	}
	if err := batch.wait(ctx); err != nil {
		return 0, err
	}
	defer batch.release()
	for _, sub := range batch.subs {
		for _, res := range sub.results {
			isAbsent := res.Status == attune.NotFound || res.Status == attune.Miss
			if !res.Status.Changed() && !isAbsent {
				return 0, fmt.Errorf("shard %d: %w", sub.number, cmp.Or(res.Err, ErrDoesNotFit))
			}
			version = max(version, res.Item.Version)
		}
	}
	return version, nil
}

// ErrDoesNotFit means that a shard has refused a write of [Router.ExecuteAll] for its size. All other writes of the call have ended.
var ErrDoesNotFit = errors.New("an item exceeds max-item-size, the memory of its shard, or what the backend takes")
