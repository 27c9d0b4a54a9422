package gossip

import (
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/replica"
)

// env is a core's interface to the outside. A core has no goroutine, network and clock
// of its own, so that clusters of thousands can be simulated.
type env interface {
	// send queues a frame for a member and never blocks. False: certainly not sent.
	send(to uint64, class cluster.Class, kind byte, body []byte) bool
	// congested reports whether updates wait for the connection to a member.
	congested(to uint64) bool
	// scheduleFlush is called when there are updates to send.
	scheduleFlush()
}

const (
	// ringBytes bounds the updates kept for sending and retransmission.
	ringBytes = 16 << 20
	// sketchCells is how many cells are maintained: enough for a difference of two
	// thirds of that, without a pass over the index.
	sketchCells = 1024
)

// core is the state machine of one member: its version vector, those reported by its
// peers, and the updates to send. Everything but reading the replica takes its mutex,
// which is held for one batch at most.
type core struct {
	id      uint64 // origin of local writes; lost with the data, never reused
	causal  bool
	replica *replica.Replica
	clock   *clock
	env     env
	log     *zap.Logger
	// arrived is called with every remote change that was applied.
	arrived func(*attune.Change)

	skewed       atomic.Bool // its clock is off: it must not write
	backpressure atomic.Bool // a neighbour's backend is slow
	// doubtful is len(doubts).
	doubtful atomic.Int32

	mu      sync.Mutex // guards the rest
	maxSkew time.Duration
	vv      map[uint64]*progress
	own     *progress // vv[id]
	hash    uint64    // of vv, as sent in digests
	ring    ring
	sketch  *sketch.Live
	peers   map[uint64]*peer
	near    []*peer // the neighbours among them, by id
	// order are all members by id, including this one and absent ones.
	order []uint64
	build codec.Builder
	held  held
	batch []heldUpdate // buffer of updates, with deps
	deps  []dependency
	data  []byte // buffer of appendOwn
	rec   reconciler
	gc    collector
	acks  acks
	disk  persisted
	away  absence
	// doubts are the keys of ops whose outcome is unknown.
	doubts map[attune.KeyHash]doubt

	past          map[uint64]uint64 // vv a while ago, and when that was
	pastAt        time.Duration
	flushed       uint64         // ring position of the last flush
	reportedFlags byte           // of the last digests
	digested      time.Duration  // when the last digest went out
	synced        bool           // initial sync is complete, or it bootstrapped the cluster
	leaving       bool           // digests report it as not ready: see handOver
	newest        attune.Version // of remote changes received
	skew          time.Duration  // the median of all clocks, seen from this one
	forward       int64          // milliseconds that the clock was set forward at once
	counters
}

// counters are metrics.
type counters struct {
	sent, received, applied, duplicates, repaired uint64
	resent, heldBack, overflowed                  uint64
	reconciles, differing                         uint64
	tooFar                                        uint64
}

// progress is one origin's entry in the version vector.
type progress struct {
	origin   uint64
	seq      uint64        // all up to it took effect
	reported uint64        // the seq sent in digests
	moved    time.Duration // when seq last grew
	dirty    bool          // reported grew since the last digest
	fresh    bool          // it grew since the last update made here
	// overtaken is when a gap in the updates was noticed, 0 if there is none; asked is when
	// the missing ones were last requested, and asks how often.
	overtaken, asked time.Duration
	asks             int
	// probe is the last update that was requested although no gap showed its loss, at probed.
	probe  uint64
	probed time.Duration
}

func newCore(id uint64, causal bool, r *replica.Replica, c *clock, w env, log *zap.Logger) *core {
	k := &core{
		id: id, causal: causal, replica: r, clock: c, env: w, log: log,
		vv: make(map[uint64]*progress), ring: newRing(ringBytes), peers: make(map[uint64]*peer),
		doubts: make(map[attune.KeyHash]doubt),
		sketch: newSketch(r), arrived: func(*attune.Change) {},
	}
	k.own = k.reach(id)
	k.batch, k.deps = make([]heldUpdate, 0, lookahead), make([]dependency, 0, 8*lookahead)
	k.held.init()
	k.rec.init(k)
	k.gc.init(k)
	return k
}

// tune applies settings, also to writes that wait for acknowledgements.
func (k *core) tune(t Tuning) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.maxSkew, k.gc.maxAge = t.MaxSkew, t.TombstoneMaxAge
	k.acks.want.Store(int64(t.WriteAcks))
	k.acks.onDigest(k)
}

// written returns the sequence number of the newest local update.
func (k *core) written() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.own.seq
}

// reach returns an origin's entry, creating it if needed.
func (k *core) reach(origin uint64) *progress {
	p := k.vv[origin]
	if p == nil {
		p = &progress{origin: origin}
		k.vv[origin] = p
	}
	return p
}

// seqOf is 0 for an unknown origin.
func (k *core) seqOf(origin uint64) uint64 {
	if p := k.vv[origin]; p != nil {
		return p.seq
	}
	return 0
}

// mix is one entry's part in the hash of a vector: the parts are added up by xor.
func mix(origin, seq uint64) uint64 {
	if seq == 0 {
		return 0
	}
	x := origin + seq*0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// advance notes that everything of p's origin up to seq took effect here.
func (k *core) advance(p *progress, seq uint64, now time.Duration) {
	if k.held.bytes > 0 && (seq != p.seq+1 || k.held.has(p.origin, seq)) {
		k.held.passed = true
	}
	p.seq, p.moved = seq, now
	p.fresh = p.origin != k.id
	if !k.durable() {
		k.report(p, seq)
	}
}

// report makes the next digest report seq.
func (k *core) report(p *progress, seq uint64) {
	k.hash ^= mix(p.origin, p.reported) ^ mix(p.origin, seq)
	p.reported, p.dirty = seq, true
}

// commit gives a change decided here its version and sequence number, and applies it, in one
// step: so a write by a client that has read the change follows it on every member. applied is
// false if the item has changed since the decision, which must be made again. A change that
// has a version already keeps it.
func (k *core) commit(c *attune.Change) (applied bool, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	v, now := c.Item.Version, k.clock.mono()
	if v == 0 {
		// A floor may be ahead of this clock, and nothing below it ever takes effect.
		newest := max(k.replica.MarkOf(c.Key.Hash).Version(), k.replica.Floor(), k.replica.Collected(), k.doubted(c.Key.Hash),
			k.replica.PrefixFloor(c.Key.Text))
		if v = k.clock.stamp(now, newest); k.beyond(v) {
			return false, errBound
		}
	} else if vow := k.gc.promise; vow != nil && v <= vow.horizon {
		return false, nil // the promise rules out versions this old
	}
	c.Stamp(v)
	return k.publish(c, now)
}

// before is a version that is older than now on every member's clock: a clock that is
// ahead by more than maxSkew issues none, and the GC horizon is older than twice that.
func (k *core) before() attune.Version {
	k.mu.Lock()
	margin := k.maxSkew + k.maxSkew/4
	k.mu.Unlock()
	now := k.clock.mono()
	fraction := uint64(now%time.Millisecond) << counterBits / uint64(time.Millisecond)
	return versionAt(k.clock.at(now)-margin.Milliseconds()) | attune.Version(fraction<<nodeBits|k.clock.node)
}

// evict removes exactly version v of a key, or any with AnyVersion. The tombstone gets
// no version of its own, so it never wins over a write, and concurrent evictions
// converge.
func (k *core) evict(h attune.KeyHash, v attune.Version) bool {
	return k.evictKey(attune.Key{Hash: h}, v)
}

// evictKey is evict of a key that may have its text, by which members recognize a flushed item.
func (k *core) evictKey(key attune.Key, v attune.Version) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if v == attune.AnyVersion {
		m := k.replica.MarkOf(key.Hash)
		if v = m.Version(); m == 0 || m.Evicted() {
			return false
		}
	}
	c := &attune.Change{Key: key, Item: attune.Item{Version: v, Deleted: true}, Prior: v}
	applied, _ := k.publish(c, k.clock.mono())
	return applied
}

// publish merges a local change into the replica. If it is applied, publish adds it to the sketch
// and queues it for the peers.
func (k *core) publish(c *attune.Change, now time.Duration) (applied bool, err error) {
	was, is, applied, err := k.replica.Merge(c, true, now)
	if !applied {
		return false, err
	}
	k.sketched(c.Key.Hash, was, is)
	k.build.BeginBare()
	k.build.Change(c)
	k.appendOwn(k.build.Raw(), now)
	if k.logged() {
		k.follow(c)
	}
	return true, err
}

// flushAll invalidates all local items, and earlier writes of peers.
func (k *core) flushAll() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.mono()
	v := k.clock.stamp(now, k.newest) // newer than every local item, despite clock skew
	if k.beyond(v) {
		return errBound
	}
	k.raiseFloor(v)
	k.build.BeginBare()
	k.build.Mark(codec.KindFlush, v, 0)
	k.appendOwn(k.build.Raw(), now)
	return nil
}

// raiseFloor invalidates all versions up to v. The index excludes them at once, and so
// must the sketch.
func (k *core) raiseFloor(v attune.Version) {
	if v > k.replica.Floor() {
		k.replica.Flush(v)
		k.noteVersion(recordFloor, v)
		k.resketch()
	}
}

// appendOwn makes a record the next update of this origin.
func (k *core) appendOwn(record []byte, now time.Duration) {
	var buf [8]dependency
	deps := buf[:0]
	if k.causal {
		// Only entries that grew since the last local update, which implies the rest.
		for _, p := range k.vv {
			if p.fresh {
				deps = append(deps, dependency{p.origin, p.seq})
				p.fresh = false
			}
		}
	}
	data := appendData(k.data[:0], deps, record)
	k.advance(k.own, k.own.seq+1, now)
	k.ring.add(update{origin: k.id, seq: k.own.seq, data: data})
	if k.data = data; len(data) >= ringOwn {
		k.data = nil // the ring owns it
	}
	k.env.scheduleFlush()
}

// sketched brings the sketch up to date with an entry of the index.
func (k *core) sketched(h attune.KeyHash, was, is replica.Mark) {
	k.sketch.Replace(sketchKey(h), uint64(was), uint64(is))
}

// sketchKey are those bits of a hash by which the index finds it.
func sketchKey(h attune.KeyHash) uint64 { return h[0]&(0xff<<56) | h[1]&(1<<56-1) }

// newSketch makes an empty one.
func newSketch(r *replica.Replica) *sketch.Live {
	return sketch.NewLive(sketchSecret(r), sketchCells)
}

// sketchSecret is as secret as the hash's, and as equal on all members.
func sketchSecret(r *replica.Replica) sketch.Secret {
	return sketch.Secret(r.Hash([]byte("sketch"))[0])
}

// resketch makes the sketch anew from the index.
func (k *core) resketch() {
	k.sketch = newSketch(k.replica)
	for i := range replica.Segments {
		k.replica.Each(i, func(h attune.KeyHash, m replica.Mark) {
			k.sketched(h, 0, m)
		})
	}
}

// apply applies a remote change. The key arrives as text, and is hashed here; an
// eviction may carry only the hash.
func (k *core) apply(rec *codec.Record, now time.Duration) {
	if rec.Kind == codec.KindFlush {
		k.observe(rec.Version, now)
		k.raiseFloor(rec.Version)
		return
	}
	c := &rec.Change
	if c.Key.Hash == (attune.KeyHash{}) {
		c.Key.Hash = k.replica.Hash(c.Key.Text)
	}
	k.observe(rec.Version, now)
	was, is, applied, _ := k.replica.Merge(c, false, now) // bytes that do not fit are left to read repair
	if !applied {
		k.duplicates++
		return
	}
	k.applied++
	k.sketched(c.Key.Hash, was, is)
	k.arrived(c)
}

// observe advances the clock to a version of another member, unless that is too far ahead: it
// would set this clock wrong, too. Such a change is applied all the same, as replicas would
// diverge without it.
func (k *core) observe(v attune.Version, now time.Duration) {
	k.newest = max(k.newest, v)
	if k.clock.reached(v) {
		return
	}
	if millis(v) > k.clock.at(now)+k.maxSkew.Milliseconds() {
		k.tooFar++
		return
	}
	k.clock.observe(v)
}

// tick does the periodic work. It is called about every digestEvery.
func (k *core) tick() {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.mono()
	k.rejoin(now)
	if wait := now - k.digested; wait >= idleEvery || wait >= digestEvery && k.hasUnreported() {
		k.digests(now)
	}
	if now-k.pastAt >= stuckAfter {
		k.stuck(now)
		k.resolve()
		k.past, k.pastAt = make(map[uint64]uint64, len(k.vv)), now
		for o, p := range k.vv {
			k.past[o] = p.seq
		}
		k.slew()
	}
	k.noteBackpressure(now)
	k.askFar()
	k.askMissing(now)
	k.acks.expire(time.Now())
	k.rec.tick(now)
	k.gc.tick(now)
}

// join makes this controller a full member, which may write from now on.
func (k *core) join() {
	k.pickBits()
	k.synced = true
}

// serves reports whether this member may serve clients.
func (k *core) serves() bool {
	return k.synced && !k.skewed.Load() && !k.gc.lagging() && k.away.since == 0
}
