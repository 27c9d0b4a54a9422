package controller

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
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
)

const (
	// lookEvery is how often the keeper looks at the map of shards and at its replicas.
	lookEvery = 50 * time.Millisecond
	// mapKey is the item of the directory that has the map of shards.
	mapKey = reserved + "shards"
)

// keeper holds the replicas of a cluster with several shards that belong on this controller. They
// are named by a [placement.Map], an item of the directory: a small shard without keys of clients,
// which every controller has.
type keeper struct {
	n         *Node
	id        uint64 // of this controller
	directory *shard
	admission cluster.Admission
	routes    atomic.Pointer[routes]
	remote    sync.WaitGroup // commands that other controllers execute

	mu      sync.Mutex       // guards the next three
	version attune.Version   // of the map that was read last
	held    map[int]*holding // by number of the shard
	tidied  map[int]bool     // shards that are not here, and whose directories were looked after

	leaving sync.Once
	closed  bool          // used by close alone
	opening chan struct{} // has room for mostOpening
	ready   chan struct{} // closed when this controller first serves what the map gives it
	stop    chan struct{}
	loops   sync.WaitGroup
}

// routes say who executes commands. They are replaced, never changed.
type routes struct {
	plan    *placement.Map
	local   []*shard   // by number, from 1; nil: clients do not use a replica here
	holders [][]uint64 // of shard i+1: the controllers that may have a replica, the best first
}

// openKeeper opens the directory, and then the shards that belong here.
func (n *Node) openKeeper(ctx context.Context) error {
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		return err
	}
	full, err := n.watchRoom()
	if err != nil {
		return err
	}
	sh := &shard{backend: backend, peers: true}
	o := n.engineOptions(sh, 0, full)
	// The map needs a quorum at every level: two of them would have two controllers write a shard.
	if sh.engine, err = consistency.Open(ctx, min(n.cfg.Level, consistency.Sequential), o); err != nil {
		n.room.Close()
		return err
	}
	sh.opened(n)
	var self uint64
	for _, m := range n.cluster.Load().Members() {
		if m.Self {
			self = m.ID
		}
	}
	k := &keeper{
		n: n, id: self, directory: sh, admission: sh.group.Admission(), held: make(map[int]*holding), tidied: make(map[int]bool),
		opening: make(chan struct{}, mostOpening), ready: make(chan struct{}), stop: make(chan struct{}),
	}
	k.routes.Store(&routes{local: make([]*shard, n.cfg.Shards+1), holders: make([][]uint64, n.cfg.Shards)})
	n.shards = append(n.shards, sh)
	n.keeper = k
	k.show()
	c := n.cluster.Load()
	c.HandleCall(callExecute, k.serveExecute, cluster.Limit(executeLimit))
	c.HandleCall(callReport, k.serveReport)
	k.loops.Go(k.run)
	k.loops.Go(k.decide)
	return nil
}

// check returns an error if the data directory is that of a cluster with another number of shards, as
// its items would not be found. m is the map in it, nil for none.
func (k *keeper) check(m *placement.Map) error {
	switch {
	case m != nil && len(m.Shards) != k.n.cfg.Shards:
		return fmt.Errorf("data-dir %s is that of a cluster with %d shards: set shards to that", k.n.cfg.dataDir(), len(m.Shards))
	case m == nil && k.directory.replica.Len() > 0:
		return fmt.Errorf("data-dir %s is that of a cluster with one shard: set shards to 1, or use another directory", k.n.cfg.dataDir())
	}
	return nil
}

// checkOneShard is check for a cluster with one shard.
func (n *Node) checkOneShard() error {
	dir := n.cfg.dataDir()
	if found, _ := filepath.Glob(filepath.Join(dir, "shard-????")); dir != "" && len(found) > 0 {
		return fmt.Errorf("data-dir %s is that of a cluster with several shards: set shards as before, or use another directory", dir)
	}
	return nil
}

// number returns the number of the shard of key, from 1, and sets the hash of the key if it has
// none. Keys with the same text in braces are in the same shard.
func (k *keeper) number(key *attune.Key) int {
	r := k.directory.replica
	if key.Hash == (attune.KeyHash{}) {
		key.Hash = r.Hash(key.Text)
	}
	h := key.Hash
	if tag := tagOf(key.Text); tag != nil {
		h = r.Hash(tag)
	}
	// The highest bits choose a part of the replica.
	return int(h[0]>>24&(1<<32-1)*uint64(k.n.cfg.Shards)>>32) + 1
}

// tagOf returns the text between the first brace and the next closing one, nil if there is none.
func tagOf(key []byte) []byte {
	for i, c := range key {
		if c != '{' {
			continue
		}
		for n, c := range key[i+1:] {
			if c == '}' && n > 0 {
				return key[i+1:][:n]
			} else if c == '}' {
				return nil
			}
		}
		return nil
	}
	return nil
}

func (k *keeper) run() {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			k.look()
		case <-k.stop:
			return
		}
	}
}

func (k *keeper) mapKey() attune.Key {
	text := []byte(mapKey)
	return attune.Key{Text: text, Hash: k.directory.replica.Hash(text)}
}

// plan reads the map of shards from the directory; nil: there is none yet.
func (k *keeper) plan() (m *placement.Map, it attune.Item, err error) {
	key := k.mapKey()
	it, err = k.directory.replica.Get(k.n.ctx, key, nil, false)
	if err != nil || it.Version == 0 || it.Deleted {
		return nil, it, err
	}
	m, err = placement.Decode(it.Value)
	return m, it, err
}

// look does what the map and the replicas here ask for.
func (k *keeper) look() {
	k.mu.Lock()
	defer k.mu.Unlock()
	was := k.routes.Load()
	next := &routes{plan: was.plan, holders: was.holders, local: make([]*shard, len(was.local))}
	key := k.mapKey()
	if k.directory.replica.Peek(key, false).Version != k.version {
		if m, it, err := k.plan(); err != nil {
			k.n.log.Error("the map of shards cannot be read", zap.Error(err))
		} else if err := k.check(m); m != nil && err != nil {
			k.n.mustStop(err)
		} else if m != nil {
			k.version = it.Version
			next.plan, next.holders = m, holdersOf(m)
		}
	}
	if next.plan == nil {
		k.tell()
		return
	}
	for i := range next.plan.Shards {
		k.keep(i+1, &next.plan.Shards[i], next.plan != was.plan)
		if h := k.held[i+1]; h != nil && k.serves(h) {
			next.local[i+1] = h.sh
		}
	}
	if next.plan != was.plan || !slices.Equal(next.local, was.local) {
		k.routes.Store(next)
		k.show()
		k.resize()
	}
	k.tell()
}

func holdersOf(m *placement.Map) [][]uint64 {
	holders := make([][]uint64, len(m.Shards))
	for i := range m.Shards {
		for _, s := range slices.Concat(m.Shards[i].Seats, m.Shards[i].Before) {
			if !slices.Contains(holders[i], s.ID) {
				holders[i] = append(holders[i], s.ID)
			}
		}
	}
	return holders
}

// shardDir returns the directory of a shard, or of the only one, "" without data-dir.
func (n *Node) shardDir(number int) string {
	if dir := n.cfg.dataDir(); dir != "" && number > 0 {
		return filepath.Join(dir, fmt.Sprintf("shard-%04d", number))
	}
	return n.cfg.dataDir()
}

// pause waits, and returns false if this controller stops.
func (k *keeper) pause(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-k.stop:
		return false
	}
}

// resize divides the memory limit: each shard has on all of its controllers what the fullest of
// them can give, as all evict the same.
func (k *keeper) resize() {
	for _, h := range k.held {
		if h.sh != nil {
			h.sh.replica.Resize(k.quota(h.number, k.n.inUse().MemoryLimit), 0)
		}
	}
}

// quota is the memory limit of a shard, where limit is that of a controller.
func (k *keeper) quota(number int, limit int64) int64 {
	most := 1
	if m := k.routes.Load().plan; m != nil && number > 0 && number <= len(m.Shards) {
		for _, s := range m.Shards[number-1].Seats {
			most = max(most, m.Held(s.Name))
		}
	}
	return limit / int64(most)
}

// tell announces whether this controller serves clients.
func (k *keeper) tell() {
	err := k.health()
	if err == nil {
		select {
		case <-k.ready:
		default:
			close(k.ready)
		}
	}
	k.n.cluster.Load().SetReady(err == nil)
}

// health says why this controller does not serve what the map gives it, or nil. Later, a shard
// without a quorum is no reason to take the whole controller from its clients.
func (k *keeper) health() error {
	plan := k.routes.Load().plan
	if plan == nil {
		return errors.New("waiting for the controllers to divide the shards")
	}
	all, bad := 0, 0
	var why error
	for i := range plan.Shards {
		if !slices.ContainsFunc(plan.Shards[i].Seats, func(s placement.Seat) bool { return s.ID == k.id }) {
			continue
		}
		all++
		err := errors.New("not open yet")
		if h := k.held[i+1]; h != nil && h.sh != nil {
			err = h.sh.engine.Health()
		}
		if err != nil {
			bad++
			why = fmt.Errorf("shard %d: %w", i+1, err)
		}
	}
	select {
	case <-k.ready:
		if 2*bad <= all {
			return nil
		}
	default:
		if bad == 0 {
			return nil
		}
	}
	return fmt.Errorf("%d of the %d shards here are not served: %w", bad, all, why)
}

// Health is health for other goroutines.
func (k *keeper) Health() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.health()
}

// here lists the directory and the replicas that are open.
func (k *keeper) here() []*shard {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.hereLocked()
}

func (k *keeper) hereLocked() []*shard {
	all := []*shard{k.directory}
	for i := range k.n.cfg.Shards {
		if h := k.held[i+1]; h != nil && h.sh != nil {
			all = append(all, h.sh)
		}
	}
	return all
}

// show tells the admin API what is here.
func (k *keeper) show() {
	var all []admin.Shard
	for _, sh := range k.hereLocked() {
		all = append(all, admin.Shard{Engine: sh.engine, Replica: sh.replica, Backend: sh.backend, Directory: sh.number == 0})
	}
	k.n.engines.Store(&all)
}

// whole returns an error if some keys are not here, so that what lists all keys must not be answered.
func (n *Node) whole() error {
	if n.keeper == nil {
		return nil
	}
	here := 0
	for _, sh := range n.keeper.routes.Load().local {
		if sh != nil {
			here++
		}
	}
	if here < n.cfg.Shards {
		return fmt.Errorf("this controller has %d of %d parts of the keys, and lists only all of them", here, n.cfg.Shards)
	}
	return nil
}

// close gives up all replicas but the directory. The node's context has ended.
func (k *keeper) close() error {
	if k.closed {
		return nil
	}
	k.closed = true
	close(k.stop)
	k.loops.Wait()
	k.remote.Wait()
	errs := make([]error, k.n.cfg.Shards)
	var closing sync.WaitGroup
	for _, h := range k.held {
		if h.sh != nil {
			closing.Go(func() { errs[h.number-1] = errors.Join(h.sh.engine.Close(), h.sh.backend.Close()) })
		}
	}
	closing.Wait()
	return errors.Join(errs...)
}

// do has the directory execute an operation, and returns the result.
func (k *keeper) do(ctx context.Context, op attune.Op) (attune.Result, error) {
	answered := make(chan struct{}, 1)
	c := &attune.Call{
		Ctx: ctx, Deadline: time.Now().Add(time.Second), Done: func() { answered <- struct{}{} },
		Ops: []attune.Op{op}, Res: make([]attune.Result, 1),
	}
	if !k.directory.engine.Write(c) {
		select {
		case <-answered:
		case <-ctx.Done():
			return attune.Result{}, context.Cause(ctx)
		}
	}
	if c.Res[0].Status == attune.Failed {
		return c.Res[0], c.Res[0].Err
	}
	return c.Res[0], nil
}
