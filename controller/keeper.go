package controller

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
	mapKey = reserved + "shards"
)

var errNoMap = errors.New("waiting for the map of shards")

// keeper manages this controller's replicas in a sharded cluster. A [placement.Map] assigns them. The
// map is an item of the directory: a small shard without client keys, which every controller
// replicates.
type keeper struct {
	router
	planner   planner
	storage   *storage
	gate      *gate
	directory *shard
	admission cluster.Admission
	published atomic.Pointer[[]admin.Shard] // the local shards, for the admin API
	// live is false while the shards are filled from the one that clients still use.
	live atomic.Bool
	// current is set once the local directory has caught up with its leader. A map from disk may list
	// replicas that an operator has declared lost.
	current atomic.Bool
	// stopping is set when the controller is about to exit without keeping its replicas.
	stopping atomic.Bool

	mu         sync.Mutex       // guards the next group
	version    attune.Version   // of the map that was read last
	conf       *Config          // that the replicas have
	held       map[int]*holding // by number of the shard
	changed    bool             // held changed since the last reconcile
	cleaned    map[int]bool     // shards that are not local, and whose directories were cleaned up
	checked    bool             // the settings were compared with a current map
	refused    error            // why they do not fit
	migration  *migration       // the newest; nil before the first
	refilled   int64            // see refilling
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

// openKeeper opens the directory, and then the shards that belong here. The directory gets its port
// from openCluster. If this controller is a member already, the directory is the replica as.
func openKeeper(ctx context.Context, st *storage, g *gate, f founding, as *cluster.Replica, openCluster portOpener) (*keeper, error) {
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		return nil, err
	}
	sh := &shard{backend: backend, release: backend.Close, peers: true, shares: max(f.Shards, 4)}
	o := st.engineOptions(sh, st.layout.shardDir(0))
	o.MaxItem = 0 // the map may be larger than items of clients
	o.Shard, o.OpenCluster = as, openCluster
	// The map needs a quorum at every level: two of them would have two controllers write a shard.
	if err := sh.open(ctx, &st.env.cfg, consistency.Sequential, o); err != nil {
		return nil, err
	}
	sh.replica.Resize(0, 0) // the map is never evicted
	c := st.env.cluster.Load()
	k := &keeper{
		router:  router{env: st.env, c: c, id: c.ID(), peers: newHolderStates()},
		storage: st, gate: g, directory: sh, admission: sh.group.Admission(),
		held: make(map[int]*holding), cleaned: make(map[int]bool),
		opening: make(chan struct{}, maxOpening), ready: make(chan struct{}),
	}
	k.ctx, k.cancel = context.WithCancel(st.env.ctx)
	k.planner = planner{env: st.env, ctx: k.ctx, c: c, id: k.id, directory: sh, ownReport: k.serveReport}
	k.routes.Store(&routes{hasher: sh.replica, local: []*shard{nil}})
	k.offers.of = make(map[uint64]*peerOffer)
	k.publishShards()
	c.HandleCall(callExecute, k.serveExecute, cluster.Limit(executeLimit))
	handleJSON(c, callReport, k.serveReport)
	handleJSON(c, callRename, k.planner.serveRename)
	handleJSON(c, callProbe, k.serveProbe)
	handleJSON(c, callSwitch, k.serveSwitch)
	handleJSON(c, callOffers, k.serveOffers)
	k.loops.Go(func() {
		for sleep(k.ctx, offersEvery) {
			k.requestOffers()
		}
	})
	k.loops.Go(func() {
		for sleep(k.ctx, k.pace(reconcileEvery)) {
			k.reconcile()
		}
	})
	k.loops.Go(func() {
		for sh.sync(k.ctx) != nil {
			if !sleep(k.ctx, reconcileEvery) {
				return
			}
		}
		k.current.Store(true)
	})
	k.loops.Go(func() {
		for seen := make(presences); sleep(k.ctx, k.pace(decideEvery)); {
			k.planner.decide(f, seen, k.live.Load())
		}
	})
	return k, nil
}

// goLive is called when clients begin to use the shards.
func (k *keeper) goLive() {
	k.live.Store(true)
	k.env.monitorFatal(k.directory.fatal)
	k.loops.Go(k.sweep)
	k.loops.Go(k.confirm)
}

// confirm keeps the replicas that gossip informed of when their list of members was last known to be complete.
func (k *keeper) confirm() {
	for {
		asked := time.Now()
		err := awaitBarrier(k.ctx, confirmEvery, k.directory.engine.Latest)
		if !sleep(k.ctx, confirmEvery) { // meanwhile that map reaches the replicas
			return
		}
		for sh := range k.routes.Load().serving() {
			if g, ok := sh.gossiping(); ok && err == nil {
				g.ConfirmMembers(asked)
			}
		}
	}
}

// Ready is closed when this controller first serves what the map gives it.
func (k *keeper) Ready() <-chan struct{} { return k.ready }

// reconcile brings the local replicas in line with the shard map.
func (k *keeper) reconcile() {
	k.mu.Lock()
	defer k.mu.Unlock()
	defer k.announce()
	was, current := k.routes.Load(), k.current.Load()
	next := *was
	if k.directory.replica.Peek(k.directory.key(mapKey), false).Version != k.version {
		if m, it, err := k.planner.plan(); err != nil {
			k.env.log.Error("the map of shards cannot be read", zap.Error(err))
		} else if m != nil {
			k.version = it.Version
			next.setPlan(m)
		}
	}
	if next.plan == nil || !k.accept(next.plan, current) {
		k.version = 0
		return
	}
	next.local = make([]*shard, len(next.plan.Shards)+1)
	for i := range next.plan.Shards {
		k.reconcileShard(i+1, next.plan, current)
		if h := k.held[i+1]; h != nil && h.serves() && (current || h.sh.gossips()) {
			next.local[i+1] = h.sh
		}
	}
	if conf := k.env.inUse(); k.changed || conf != k.conf || next.plan != was.plan || !slices.Equal(next.local, was.local) {
		k.changed, k.conf = false, conf
		k.divideDisks(next.plan)
		k.tune(next.plan)
		k.routes.Store(&next)
		k.follow(next.plan)
		k.publishShards()
	}
	k.divideMemory(next.plan)
}

// accept reports whether this controller may act on a map. Until the directory is current, the map
// comes from disk: it serves causal and eventual without a quorum.
func (k *keeper) accept(m *placement.Map, current bool) bool {
	if k.checked { // without the lock of the layout, which is held while that is written
		return k.refused == nil
	}
	last, returns := k.storage.layout.migration(k.id)
	if !current {
		return returns && m.Epoch >= last
	}
	c := k.env.inUse()
	k.checked, k.refused = true, cmp.Or(m.AdmitsTags(c.NoHashTags), m.Admits(c.Keyspaces, c.Level.String(), c.Shards), c.checkKeyspaces(m.Spaces.Table(), m.Replicas))
	if k.refused != nil {
		if !returns {
			_ = k.directory.leaver.LeaveForGood() // else it counts as missing until it is replaced
		}
		k.env.mustStop(k.refused)
	} else if diff := c.table().Diff(m.Spaces.Table()); diff != "" && len(c.Keyspaces) > 0 {
		k.env.log.Warn("the setting keyspaces is out of date: using those of the cluster", zap.String("difference", diff))
	}
	return k.refused == nil
}

// follow stops and starts migrations to match the map in the routes. k.mu is held.
func (k *keeper) follow(plan *placement.Map) {
	previous, next := k.migration, plan.Migration
	if previous != nil && next != nil && previous.plan.Migration.ID == next.ID {
		return
	}
	if previous != nil {
		previous.stop()
	}
	if next != nil {
		m := newMigration(&k.router, k.storage, k.gate, plan)
		k.migration = m
		k.loops.Go(func() { m.run(previous) })
	}
}

func (k *keeper) pace(usual time.Duration) time.Duration {
	return pace(k.routes.Load().plan, k.gate, usual)
}

// publishShards publishes the local shards to the admin API.
func (k *keeper) publishShards() {
	all := []admin.Shard{*k.directory.adminView()}
	all[0].Directory = &admin.Directory{Past: k.past}
	for _, name := range slices.Sorted(maps.Keys(k.storage.backends)) {
		d, b := all[0].Directory, k.storage.backends[name]
		if d.External = d.External || b.External(); b.Fleet() != nil {
			d.Fleets = append(d.Fleets, b.Fleet())
		}
	}
	for _, number := range slices.Sorted(maps.Keys(k.held)) {
		if h := k.held[number]; h.sh != nil {
			all = append(all, *h.sh.adminView())
		}
	}
	k.published.Store(&all)
}

// close closes all replicas, and then the directory.
func (k *keeper) close() error {
	k.cancel()
	k.loops.Wait()
	k.forwarding.Wait()
	k.mu.Lock()
	held := k.held
	k.held = nil
	none := *k.routes.Load()
	none.local = make([]*shard, len(none.local))
	k.routes.Store(&none)
	k.mu.Unlock()
	errs := make([]error, len(none.local))
	var closing sync.WaitGroup
	for _, h := range held {
		if h.sh != nil {
			closing.Go(func() { errs[h.number-1] = h.sh.close() })
		}
	}
	closing.Wait()
	return errors.Join(append(errs, k.directory.close())...)
}

// leave moves this controller's replicas to peers, and calls done when it holds none.
func (k *keeper) leave(done func()) {
	k.leaving.Do(func() {
		k.loops.Go(func() {
			for sleep(k.ctx, reconcileEvery) {
				if over, err := k.markLeaving(); err != nil {
					k.env.log.Warn("the shards of this controller cannot be given up yet; trying again", zap.Error(err))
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
func (k *keeper) markLeaving() (over bool, err error) {
	m, it, err := k.planner.plan()
	if err != nil || m == nil {
		return m == nil, err
	}
	if !slices.Contains(m.Leaving, k.env.cfg.Name) {
		m.Leaving, m.Epoch = append(m.Leaving, k.env.cfg.Name), m.Epoch+1
		return false, k.planner.store(k.ctx, m, it)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return m.Held(k.env.cfg.Name) == 0 && len(k.held) == 0, nil
}
