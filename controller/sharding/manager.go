package sharding

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

const (
	// reconcileEvery is how often the keeper compares its replicas with the shard map.
	reconcileEvery = 50 * time.Millisecond
	// startTimeout is how long a starting controller waits for all of its shards; after that, most of
	// them suffice.
	startTimeout = 10 * time.Second
	// confirmEvery is how often the keeper has a quorum confirm that its map is the newest.
	confirmEvery = 2 * time.Second
	// mapKey is the item of the directory that has the map of shards.
	mapKey = shard.Reserved + "shards"
)

var errNoMap = errors.New("waiting for the map of shards")

// Manager manages this controller's replicas in a sharded cluster. A [placement.Map] assigns them. The
// map is an item of the directory: a small shard without client keys, which every controller
// replicates.
type Manager struct {
	common
	planner   planner
	meta      *shard.Shard
	admission cluster.Admission
	published atomic.Pointer[[]admin.Shard] // the local shards, for the admin API
	// live is false while the shards are filled from the one that clients still use.
	live atomic.Bool
	// current is set once the local directory has caught up with its leader. A map from disk may list
	// replicas that an operator has declared lost.
	current atomic.Bool
	// stopping is set when the controller is about to exit without keeping its replicas.
	stopping atomic.Bool

	mu         sync.Mutex            // guards the next group
	version    attune.Version        // of the map that was read last
	conf       *config.Config        // that the replicas have
	replicas   map[int]*localReplica // by number of the shard
	changed    bool                  // held changed since the last reconcile
	cleaned    map[int]bool          // shards that are not local, and whose directories were cleaned up
	checked    bool                  // the settings were compared with a current map
	refused    error                 // why they do not fit
	migration  *migration            // the newest; nil before the first
	refilled   int64                 // see refilling
	refilledAt time.Time
	past       replica.Stats         // counters of retired replicas
	pools      map[int]*replica.Pool // by the first shard of the keyspace

	offers  peerOffers
	sweeper sweeper
	leaving sync.Once
	opening chan struct{}      // semaphore of capacity maxOpening
	ready   chan struct{}      // closed when this controller first serves what the map gives it
	cancel  context.CancelFunc // ends ctx
	loops   sync.WaitGroup
}

// openManager opens the directory, and then the shards that belong here. The directory gets its port
// from openCluster. If this controller is a member already, the directory is the replica as.
func openManager(ctx context.Context, e *env.Env, st *shardStorage, g *route.Gate, f bootstrap, as *cluster.Replica, openCluster shard.PortOpener) (*Manager, error) {
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		return nil, err
	}
	sh, err := st.Open(ctx, shard.Options{
		// The map needs a quorum at every level: two of them would have two controllers write a shard.
		Level:   consistency.Sequential,
		AnySize: true, // the map may be larger than items of clients
		Shares:  max(f.Shards, 4), Backend: backend, Release: backend.Close, Dir: st.layout.shardDir(0),
		As: as, OpenCluster: openCluster,
	})
	if err != nil {
		return nil, err
	}
	sh.Replica.Resize(0, 0) // the map is never evicted
	c := e.Cluster.Load()
	k := &Manager{
		common: common{env: e, c: c, id: c.ID(), gate: g, storage: st},
		meta:   sh, admission: sh.Group.Admission(),
		replicas: make(map[int]*localReplica), cleaned: make(map[int]bool),
		opening: make(chan struct{}, maxOpening), ready: make(chan struct{}),
	}
	k.ctx, k.cancel = context.WithCancel(e.Ctx)
	k.planner = planner{env: e, ctx: k.ctx, c: c, id: k.id, meta: sh, ownReport: k.serveReport}
	k.router = route.NewRouter(k.ctx, e, sh)
	k.offers.of = make(map[uint64]*peerOffer)
	k.publishShards()
	peers.HandleJSON(c, wire.CallReport, k.serveReport)
	peers.HandleJSON(c, wire.CallRename, k.planner.serveRename)
	peers.HandleJSON(c, wire.CallProbe, k.serveProbe)
	peers.HandleJSON(c, wire.CallOffers, k.serveOffers)
	k.loops.Go(func() {
		for env.Sleep(k.ctx, offersEvery) {
			k.requestOffers()
		}
	})
	k.loops.Go(func() {
		for env.Sleep(k.ctx, k.pace(reconcileEvery)) {
			k.reconcile()
		}
	})
	k.loops.Go(func() {
		for sh.Sync(k.ctx) != nil {
			if !env.Sleep(k.ctx, reconcileEvery) {
				return
			}
		}
		k.current.Store(true)
	})
	k.loops.Go(func() {
		for seen := make(presences); env.Sleep(k.ctx, k.pace(decideEvery)); {
			k.planner.decide(f, seen, k.live.Load())
		}
	})
	return k, nil
}

// goLive is called when clients begin to use the shards.
func (k *Manager) goLive() {
	k.live.Store(true)
	k.env.MonitorFatal(k.meta.Fatal)
	k.loops.Go(k.sweep)
	k.loops.Go(k.confirm)
}

// confirm keeps the replicas that gossip informed of when their list of members was last known to be complete.
func (k *Manager) confirm() {
	for {
		asked := time.Now()
		err := shard.AwaitBarrier(k.ctx, confirmEvery, k.meta.Engine.Latest)
		if !env.Sleep(k.ctx, confirmEvery) { // meanwhile that map reaches the replicas
			return
		}
		for sh := range k.table().Serving() {
			if g, ok := sh.Gossiping(); ok && err == nil {
				g.ConfirmMembers(asked)
			}
		}
	}
}

// Ready is closed when this controller first serves what the map gives it.
func (k *Manager) Ready() <-chan struct{} { return k.ready }

// reconcile brings the local replicas in line with the shard map.
func (k *Manager) reconcile() {
	k.mu.Lock()
	defer k.mu.Unlock()
	defer k.announce()
	was, current := k.table(), k.current.Load()
	next := *was
	if k.meta.Replica.Peek(k.meta.Key(mapKey), false).Version != k.version {
		if m, it, err := k.planner.readMap(); err != nil {
			k.env.Log.Error("the map of shards cannot be read", zap.Error(err))
		} else if m != nil {
			k.version = it.Version
			next.SetMap(m)
		}
	}
	if next.Map == nil || !k.accept(next.Map, current) {
		k.version = 0
		return
	}
	next.Local = make([]*shard.Shard, len(next.Map.Shards)+1)
	for i := range next.Map.Shards {
		k.reconcileShard(i+1, next.Map, current)
		if h := k.replicas[i+1]; h != nil && h.serves() && (current || h.sh.Gossips()) {
			next.Local[i+1] = h.sh
		}
	}
	if conf := k.env.InUse(); k.changed || conf != k.conf || next.Map != was.Map || !slices.Equal(next.Local, was.Local) {
		k.changed, k.conf = false, conf
		k.divideDisks(next.Map)
		k.tune(next.Map)
		k.router.Publish(&next)
		k.follow(next.Map)
		k.publishShards()
	}
	k.divideMemory(next.Map)
}

// accept reports whether this controller may act on a map. Until the directory is current, the map
// comes from disk: it serves causal and eventual without a quorum.
func (k *Manager) accept(m *placement.Map, current bool) bool {
	if k.checked { // without the lock of the layout, which is held while that is written
		return k.refused == nil
	}
	last, returns := k.storage.layout.migration(k.id)
	if !current {
		return returns && m.Epoch >= last
	}
	c := k.env.InUse()
	k.checked, k.refused = true, cmp.Or(m.AdmitsTags(c.NoHashTags), m.Admits(c.Keyspaces, c.Level.String(), c.Shards), c.CheckKeyspaces(m.Spaces.Table(), m.Replicas))
	if k.refused != nil {
		if !returns {
			_ = k.meta.Leaver.LeaveForGood() // else it counts as missing until it is replaced
		}
		k.env.MustStop(k.refused)
	} else if diff := c.Table().Diff(m.Spaces.Table()); diff != "" && len(c.Keyspaces) > 0 {
		k.env.Log.Warn("the setting keyspaces is out of date: using those of the cluster", zap.String("difference", diff))
	}
	return k.refused == nil
}

// follow stops and starts migrations to match the map in the routes. k.mu is held.
func (k *Manager) follow(plan *placement.Map) {
	previous, next := k.migration, plan.Migration
	if previous != nil && next != nil && previous.shardMap.Migration.ID == next.ID {
		return
	}
	if previous != nil {
		previous.stop()
	}
	if next != nil {
		m := newMigration(&k.common, plan)
		k.migration = m
		k.loops.Go(func() { m.run(previous) })
	}
}

func (k *Manager) pace(usual time.Duration) time.Duration {
	return pace(k.table().Map, k.gate, usual)
}

// publishShards publishes the local shards to the admin API.
func (k *Manager) publishShards() {
	all := []admin.Shard{*k.meta.AdminView()}
	all[0].Directory = &admin.Directory{Past: k.past}
	for _, name := range slices.Sorted(maps.Keys(k.storage.Backends)) {
		d, b := all[0].Directory, k.storage.Backends[name]
		if d.External = d.External || b.External(); b.Fleet() != nil {
			d.Fleets = append(d.Fleets, b.Fleet())
		}
	}
	for _, number := range slices.Sorted(maps.Keys(k.replicas)) {
		if h := k.replicas[number]; h.sh != nil {
			all = append(all, *h.sh.AdminView())
		}
	}
	k.published.Store(&all)
}

// close closes all replicas, and then the directory.
func (k *Manager) close() error {
	k.cancel()
	k.loops.Wait()
	k.router.Wait()
	k.mu.Lock()
	held := k.replicas
	k.replicas = nil
	none := *k.table()
	none.Local = make([]*shard.Shard, len(none.Local))
	k.router.Publish(&none)
	k.mu.Unlock()
	errs := make([]error, len(none.Local))
	var closing sync.WaitGroup
	for _, h := range held {
		if h.sh != nil {
			closing.Go(func() { errs[h.number-1] = h.sh.Close() })
		}
	}
	closing.Wait()
	return errors.Join(append(errs, k.meta.Close())...)
}

// leave moves this controller's replicas to peers, and calls done when it holds none.
func (k *Manager) leave(done func()) {
	k.leaving.Do(func() {
		k.loops.Go(func() {
			for env.Sleep(k.ctx, reconcileEvery) {
				if over, err := k.markLeaving(); err != nil {
					k.env.Log.Warn("the shards of this controller cannot be given up yet; trying again", zap.Error(err))
				} else if over {
					done()
					return
				}
			}
		})
	})
}

// markLeaving marks this controller as leaving in the map, and reports whether it holds no more
// replicas.
func (k *Manager) markLeaving() (over bool, err error) {
	m, it, err := k.planner.readMap()
	if err != nil || m == nil {
		return m == nil, err
	}
	if !slices.Contains(m.Leaving, k.env.Config.Name) {
		m.Leaving, m.Epoch = append(m.Leaving, k.env.Config.Name), m.Epoch+1
		return false, k.planner.store(k.ctx, m, it)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return m.Held(k.env.Config.Name) == 0 && len(k.replicas) == 0, nil
}
