package gossip

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/replica"
)

const (
	// simEpoch is the wall clock at the start of a simulation, in unix milliseconds.
	simEpoch = 1_800_000_000_000
	// flushWithin is how soon after scheduleFlush a simulated member flushes.
	flushWithin = time.Millisecond
	// simDirect is up to how many members each simulated one keeps a record of every
	// other. Beyond it, only of its neighbours: thousands of cores are in one
	// process then, and their records of each other would fill it.
	simDirect = 512
)

// simConfig configures a simulated cluster. Zero values mean no faults.
type simConfig struct {
	seed    uint64
	nodes   int
	causal  bool
	maxSkew time.Duration // 0: 5 s

	// A frame takes delay/2, plus an exponential time of that mean. Frames of one sender,
	// receiver and class arrive in order, as over TCP. loss, dup and reorder are the shares
	// of all frames that are dropped, delivered twice at different times, and exempt from
	// that order.
	delay              time.Duration // 0: 1 ms
	loss, dup, reorder float64

	skew   time.Duration // wall clocks are off by up to this, either way
	drift  float64       // and go wrong by up to this share
	detect time.Duration // until members learn of changes in the membership; 0: 1 s

	log *zap.Logger // nil: nothing
}

// simNet is a cluster of cores, and nothing else of their engines, with simulated
// network and clocks. Time passes in run only. Everything that happens follows from the
// seed, as long as a core sends the same frames to a peer in the same order whatever the
// order of its maps; the order among peers is free.
type simNet struct {
	simConfig
	rng    *rand.Rand // for the test that drives the simulation, and for new nodes
	now    time.Duration
	events simEvents
	serial uint64
	nodes  []*simNode // by slot: a slot is a controller, which may lose its memory
	byID   map[uint64]*simNode
	order  []uint64 // ids of all that are listed, sorted; never changed in place

	// blocked reports whether the link from one slot to another is broken; nil for never.
	// Set it by partition.
	blocked func(from, to int) bool
	// intercept intercepts a frame before the core receives it: true drops it. This and the
	// following hooks may be nil.
	intercept func(n *simNode, from uint64, kind byte, body []byte) bool
	// onChange is called after any event that may change n's data.
	onChange func(n *simNode)
	// stored is called when n's backend stores a version's bytes.
	stored func(n *simNode, v attune.Version)
	// down is called when n sees its connections to a peer end.
	down func(n *simNode, id uint64)
	// born is called before a core receives or sends anything, and synced when a new one
	// begins to serve.
	born, synced func(n *simNode)

	// trace is a hash of all deliveries, to compare runs.
	trace uint64
}

// simTraffic counts frames and their bytes by kind, as sent: header and TCP left
// out, and those lost included.
type simTraffic struct {
	frames, bytes [framesEnd - frameUpdates]uint64
}

func (t *simTraffic) add(kind byte, n int) {
	t.frames[kind-frameUpdates]++
	t.bytes[kind-frameUpdates] += uint64(n)
}

// simNode is a member, and the env of its core.
type simNode struct {
	net  *simNet
	slot int
	name string
	skew time.Duration // how far its wall clock is ahead
	pace float64       // how fast its clock is

	// The rest is per process.
	life        int
	id          uint64
	born        time.Duration
	core        *core // nil while down
	replica     *replica.Replica
	store       *simStore
	paused      bool
	gone        bool // left permanently: no node lists it
	flushWanted bool
	updating    bool
	backlog     []simEvent // events queued while paused
	streams     map[simStream]*simSent
	draws       uint64
	out         simTraffic
	received    uint64 // frames
}

var _ env = (*simNode)(nil)

type simStream struct {
	to    uint64
	class cluster.Class
}

// simSent is the traffic of one connection.
type simSent struct {
	n    uint64        // frames
	last time.Duration // when the newest arrives
}

// newSimNet makes a cluster of empty, synced members that all know each other.
func newSimNet(c simConfig) *simNet {
	c.delay = cmp.Or(c.delay, time.Millisecond)
	c.detect = cmp.Or(c.detect, time.Second)
	c.maxSkew = cmp.Or(c.maxSkew, 5*time.Second)
	if c.log == nil {
		c.log = zap.NewNop()
	}
	s := &simNet{simConfig: c, rng: rand.New(rand.NewPCG(c.seed, 1)), byID: make(map[uint64]*simNode)}
	for i := range c.nodes {
		n := &simNode{net: s, slot: i, name: fmt.Sprint("n", i+1), pace: 1}
		if c.skew > 0 {
			n.skew = time.Duration(s.rng.Int64N(int64(2*c.skew))) - c.skew
		}
		n.pace += c.drift * (2*s.rng.Float64() - 1)
		s.nodes = append(s.nodes, n)
	}
	for _, n := range s.nodes {
		n.boot(true)
	}
	s.list()
	for _, n := range s.nodes {
		n.updateMembers()
	}
	return s
}

// boot makes an empty core. Unless it bootstraps the cluster, it must sync before it
// serves.
func (n *simNode) boot(founds bool) {
	s := n.net
	n.life++
	n.id = s.newID()
	s.byID[n.id] = n
	n.born = s.now
	n.paused, n.flushWanted, n.updating, n.gone = false, false, false, false
	n.backlog, n.streams, n.draws = nil, make(map[simStream]*simSent), 0
	n.store = &simStore{node: n}
	n.replica = replica.Open(replica.Options{Backend: n.store, Gen: 1, Seed: 1, Tombstones: true})
	clock := newClock(n.id, simEpoch+s.now.Milliseconds(), n.mono)
	clock.wrong = func() time.Duration { return n.skew }
	n.core = newCore(n.id, s.causal, n.replica, clock, n, s.log.With(zap.String("node", n.name)))
	n.core.maxSkew = s.maxSkew
	if founds {
		n.core.join()
	}
	if s.born != nil {
		s.born(n)
	}
	n.later(time.Duration(s.rng.Int64N(int64(digestEvery))), n.tick)
}

// newID draws an id whose clock's ten bits no other node has, while there are as
// many: two nodes of the same bits may write one key under one version.
func (s *simNet) newID() uint64 {
	for {
		id := max(s.rng.Uint64(), 1)
		clash := false
		for other := range s.byID {
			clash = clash || (other^id)&(1<<nodeBits-1) == 0
		}
		if !clash || len(s.nodes) > 1<<nodeBits/2 {
			return id
		}
	}
}

// mono is the node's monotonic clock.
func (n *simNode) mono() time.Duration {
	return time.Duration(float64(n.net.now-n.born) * n.pace)
}

// wall is the node's wall clock, in unix milliseconds.
func (n *simNode) wall() int64 { return n.core.clock.now() }

func (n *simNode) tick() {
	n.core.tick()
	if !n.core.synced {
		n.sync()
	}
	n.onChange()
	n.later(digestEvery, n.tick)
}

// sync has a joining node copy the data of one that serves.
func (n *simNode) sync() {
	k := n.core
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, id := range k.order {
		if p := k.peers[id]; p != nil && p.neighbour && p.alive && p.ready && p.lastDigest != 0 {
			k.rec.sync(p, func(err error) {
				if err == nil && !k.synced {
					k.join()
					n.later(0, func() { n.serves() })
				}
			})
			return
		}
	}
}

func (n *simNode) serves() {
	if n.net.synced != nil {
		n.net.synced(n)
	}
}

func (n *simNode) onChange() {
	if n.net.onChange != nil && n.core != nil {
		n.net.onChange(n)
	}
}

// crash ends a process, whose memory is lost. Its peers notice the end of their connections at
// once, and later that it is dead.
func (s *simNet) crash(slot int) {
	n := s.nodes[slot]
	if n.core == nil {
		return
	}
	n.life++
	n.core, n.replica, n.store, n.backlog, n.paused = nil, nil, nil, nil, false
	for _, o := range s.nodes {
		if o.core == nil || s.down == nil || s.broken(slot, o.slot) {
			continue
		}
		id := n.id
		o.later(time.Millisecond, func() { s.down(o, id) })
	}
	s.changed()
}

// restart starts a slot's process again, without data and with a new id. No node lists the old
// one.
func (s *simNet) restart(slot int) {
	s.crash(slot)
	delete(s.byID, s.nodes[slot].id)
	s.nodes[slot].boot(false)
	s.list()
	s.changed()
}

// leave is crash, and removes the node from all lists.
func (s *simNet) leave(slot int) {
	s.crash(slot)
	s.nodes[slot].gone = true
	delete(s.byID, s.nodes[slot].id)
	s.list()
	s.changed()
}

// pause stops a process; incoming frames wait.
func (s *simNet) pause(slot int) { s.nodes[slot].paused = s.nodes[slot].core != nil }

func (s *simNet) resume(slot int) {
	n := s.nodes[slot]
	n.paused = false
	backlog := n.backlog
	n.backlog = nil
	for _, e := range backlog {
		e.at = s.now
		s.push(e)
	}
}

// partition breaks exactly the links that blocked reports; nil heals all.
func (s *simNet) partition(blocked func(from, to int) bool) {
	s.blocked = blocked
	s.changed()
}

// between partitions the slots below n from the others.
func between(n int) func(from, to int) bool {
	return func(from, to int) bool { return (from < n) != (to < n) }
}

func (s *simNet) broken(from, to int) bool { return s.blocked != nil && s.blocked(from, to) }

// list lists the members anew.
func (s *simNet) list() {
	s.order = make([]uint64, 0, len(s.nodes))
	for _, n := range s.nodes {
		if !n.gone {
			s.order = append(s.order, n.id)
		}
	}
	slices.Sort(s.order)
}

// changed notifies every node of the new membership, after a delay of its own.
func (s *simNet) changed() {
	for _, n := range s.nodes {
		if n.core != nil && !n.updating {
			n.updating = true
			n.later(s.detect/2+time.Duration(n.draw()*float64(s.detect)), func() {
				n.updating = false
				n.updateMembers()
				n.onChange()
			})
		}
	}
}

// updateMembers passes the membership to the core.
func (n *simNode) updateMembers() {
	s, k := n.net, n.core
	if len(s.order) <= simDirect {
		k.setMembers(s.members(n))
		return
	}
	k.order = nil // shared by all nodes: do not overwrite
	k.setMembers(s.members(n))
	k.order, k.near = s.order, k.near[:0]
	for _, id := range slices.Sorted(maps.Keys(k.peers)) {
		k.peers[id].neighbour = true
		k.near = append(k.near, k.peers[id])
	}
}

// members are those n keeps a record of.
func (s *simNet) members(n *simNode) []member {
	var ms []member
	add := func(id uint64) {
		if o := s.byID[id]; o != n {
			ms = append(ms, member{id, o.name, o.core != nil && !s.broken(o.slot, n.slot) && !s.broken(n.slot, o.slot)})
		}
	}
	if len(s.order) <= simDirect {
		for _, id := range s.order {
			add(id)
		}
		return ms
	}
	at, _ := slices.BinarySearch(s.order, n.id)
	seen := make(map[int]bool)
	for d := 1; d < len(s.order); d *= 2 {
		for _, i := range []int{(at + d) % len(s.order), (at - d + len(s.order)) % len(s.order)} {
			if !seen[i] {
				seen[i] = true
				add(s.order[i])
			}
		}
	}
	return ms
}

// send implements env.
func (n *simNode) send(to uint64, class cluster.Class, kind byte, body []byte) bool {
	s := n.net
	o := s.byID[to]
	if o == nil || o == n || o.core == nil {
		return false
	}
	n.out.add(kind, len(body))
	st := n.streams[simStream{to, class}]
	if st == nil {
		st = new(simSent)
		n.streams[simStream{to, class}] = st
	}
	st.n++
	// What happens to a frame depends on its sender, its receiver and its number, not on other
	// frames.
	luck := lot{mix(mix(n.id, s.seed+1)^to, st.n<<2|uint64(class))}
	if s.broken(n.slot, o.slot) || luck.draw() < s.loss {
		return true
	}
	copies := 1
	if luck.draw() < s.dup {
		copies = 2
	}
	for range copies {
		at := s.now + s.delay/2 + time.Duration(luck.exp()*float64(s.delay)/2)
		if luck.draw() >= s.reorder {
			at = max(at, st.last)
			st.last = at
		}
		s.push(simEvent{at: at, node: o, life: o.life, from: n.id, kind: kind, body: body})
	}
	return true
}

// congested implements env: simulated connections have no limit.
func (n *simNode) congested(uint64) bool { return false }

// scheduleFlush implements env.
func (n *simNode) scheduleFlush() {
	if n.flushWanted {
		return
	}
	n.flushWanted = true
	n.later(time.Duration(n.draw()*float64(flushWithin)), func() {
		n.flushWanted = false
		n.core.flush()
	})
}

// draw is a number from 0 to 1 that follows from the seed and how many the node
// drew before.
func (n *simNode) draw() float64 {
	n.draws++
	l := lot{mix(n.id^n.net.seed, n.draws<<2|3)}
	return l.draw()
}

// lot is a short run of random numbers.
type lot struct{ state uint64 }

func (l *lot) draw() float64 {
	l.state = mix(l.state, 1)
	return float64(l.state>>11) / (1 << 53)
}

// exp is exponential, of mean 1.
func (l *lot) exp() float64 { return -math.Log(1 - l.draw()) }

// Client operations. They are decided as in the engine, but never forwarded to an owner.

// do executes op and returns the change, which is none if it had no effect.
func (n *simNode) do(op attune.Op) (attune.Change, attune.Result) {
	op.Key.Hash = n.replica.Hash(op.Key.Text)
	for {
		var cur attune.Item
		if !op.Blind() {
			cur, _ = n.replica.Get(context.Background(), op.Key, nil, false)
		}
		now := n.core.clock.now()
		c, res := op.Decide(&cur, now, nil)
		if c.None() {
			return c, res
		}
		if applied, _ := n.core.commit(&c); applied {
			n.onChange()
			return c, res
		}
	}
}

// set writes a value, which must not be modified later, and returns its version.
func (n *simNode) set(key string, value []byte) attune.Version {
	c, _ := n.do(attune.Op{Verb: attune.Set, Key: attune.Key{Text: []byte(key)}, Value: value})
	return c.Item.Version
}

// delete returns the tombstone's version, or 0 if there was nothing to delete.
func (n *simNode) delete(key string) attune.Version {
	c, _ := n.do(attune.Op{Verb: attune.Delete, Key: attune.Key{Text: []byte(key)}})
	return c.Item.Version
}

// evict removes the local version of key.
func (n *simNode) evict(key string) bool {
	defer n.onChange()
	return n.core.evict(n.replica.Hash([]byte(key)), attune.AnyVersion)
}

// get returns a key's value and version, 0 if it has none.
func (n *simNode) get(key string) (value []byte, v attune.Version) {
	k := attune.Key{Text: []byte(key)}
	k.Hash = n.replica.Hash(k.Text)
	it, err := n.replica.Get(context.Background(), k, nil, false)
	if err != nil || it.Expires != 0 && it.Expires <= n.core.clock.now() {
		return nil, 0
	}
	return it.Value, it.Version
}

// live are the nodes that are up.
func (s *simNet) live() (ns []*simNode) {
	for _, n := range s.nodes {
		if n.core != nil {
			ns = append(ns, n)
		}
	}
	return ns
}

// agreed reports whether all live nodes hold the same.
func (s *simNet) agreed() bool {
	live := s.live()
	for _, n := range live { // this first, as it is cheap
		if n.core.hash != live[0].core.hash || n.replica.Floor() != live[0].replica.Floor() {
			return false
		}
	}
	for i, digest := 0, uint64(0); i < len(live); i++ {
		d := live[i].replica.Digest()
		if i > 0 && d != digest {
			return false
		}
		digest = d
	}
	return true
}
