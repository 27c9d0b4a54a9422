// Package sim runs clusters of cores in one goroutine, with simulated network, clocks and membership,
// all of which follow from a seed. Tests drive a [Net]; lab/simulate calls [Simulate].
package sim

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/replica"
)

const (
	// Epoch is the wall clock at the start of a simulation, in unix milliseconds.
	Epoch = 1_800_000_000_000
	// flushWithin is how soon a simulated member flushes when its core is ready.
	flushWithin = time.Millisecond
	// direct is up to how many members each simulated one keeps a record of every
	// other. Beyond it, only of its neighbours: thousands of cores are in one
	// process then, and their records of each other would fill it.
	direct = 512
)

// Config configures a simulated cluster. Zero values mean no faults.
type Config struct {
	Seed    uint64
	Size    int // nodes
	Causal  bool
	MaxSkew time.Duration // 0: 5 s

	// A frame takes Delay/2, plus an exponential time of that mean. Frames of one sender,
	// receiver and class arrive in order, as over TCP. Loss, Dup and Reorder are the shares
	// of all frames that are dropped, delivered twice at different times, and exempt from
	// that order.
	Delay              time.Duration // 0: 1 ms
	Loss, Dup, Reorder float64

	Skew   time.Duration // wall clocks are off by up to this, either way
	Drift  float64       // and go wrong by up to this share
	Detect time.Duration // until members learn of changes in the membership; 0: 1 s

	// Boot may change the options of each core before it is made; it may be nil.
	Boot func(n *Node, o *core.Options)
}

// Net is a cluster of cores, and nothing else of their engines, with simulated
// network and clocks. Time passes in Run only. Everything that happens follows from the
// seed, as long as a core sends the same frames to a peer in the same order whatever the
// order of its maps; the order among peers is free.
type Net struct {
	Config
	Rand  *rand.Rand // for the test that drives the simulation, and for new nodes
	Now   time.Duration
	Nodes []*Node // by slot: a slot is a controller, which may lose its memory
	// Trace is a hash of all deliveries, to compare runs.
	Trace uint64

	// Intercept sees a frame before the core receives it: true drops it. This and the
	// following hooks may be nil.
	Intercept func(n *Node, from uint64, kind byte, body []byte) bool
	// OnChange is called after any event that may change n's data.
	OnChange func(n *Node)
	// OnSynced is called when a new node begins to serve.
	OnSynced func(n *Node)
	// stored is called when n's backend stores a version's bytes.
	stored func(n *Node, v attune.Version)

	events  events
	serial  uint64
	byID    map[uint64]*Node
	order   []uint64                // ids of all that are listed, sorted; never changed in place
	blocked func(from, to int) bool // see Partition
}

// Sent counts frames and their bytes, as sent: header and TCP left out, and those lost included.
type Sent struct {
	frames, bytes [wire.FramesEnd - wire.FrameUpdates]uint64
}

// Frames is how many there were of a kind.
func (t *Sent) Frames(kind byte) uint64 { return t.frames[kind-wire.FrameUpdates] }

// Bytes is the sum of their sizes.
func (t *Sent) Bytes(kind byte) uint64 { return t.bytes[kind-wire.FrameUpdates] }

// Node is a member, and the network of its core.
type Node struct {
	Slot int
	Name string
	Skew time.Duration // how far its wall clock is ahead
	Sent Sent
	net  *Net
	pace float64 // how fast its clock is

	// The rest is per process.
	ID          uint64
	Core        *core.Core // nil while down
	Replica     *replica.Replica
	Clock       *hlc.Clock
	Born        time.Duration // when its monotonic clock was zero
	Paused      bool
	synced      bool
	life        int
	gone        bool // left permanently: no node lists it
	flushWanted bool
	updating    bool
	backlog     []event // events queued while paused
	streams     map[stream]*connection
	draws       uint64
}

var _ wire.Network = (*Node)(nil)

type stream struct {
	to    uint64
	class cluster.Class
}

// connection is the traffic of one connection.
type connection struct {
	n    uint64        // frames
	last time.Duration // when the newest arrives
}

// New makes a cluster of empty, synced members that all know each other.
func New(c Config) *Net {
	c.Delay = cmp.Or(c.Delay, time.Millisecond)
	c.Detect = cmp.Or(c.Detect, time.Second)
	c.MaxSkew = cmp.Or(c.MaxSkew, 5*time.Second)
	s := &Net{Config: c, Rand: rand.New(rand.NewPCG(c.Seed, 1)), byID: make(map[uint64]*Node)}
	for i := range c.Size {
		n := &Node{net: s, Slot: i, Name: fmt.Sprint("n", i+1), pace: 1}
		if c.Skew > 0 {
			n.Skew = time.Duration(s.Rand.Int64N(int64(2*c.Skew))) - c.Skew
		}
		n.pace += c.Drift * (2*s.Rand.Float64() - 1)
		s.Nodes = append(s.Nodes, n)
	}
	for _, n := range s.Nodes {
		n.boot(true)
	}
	s.list()
	for _, n := range s.Nodes {
		n.updateMembers()
	}
	return s
}

// boot makes an empty core. Unless it bootstraps the cluster, it must sync before it
// serves.
func (n *Node) boot(founds bool) {
	s := n.net
	n.life++
	n.ID = s.newID()
	s.byID[n.ID] = n
	n.Born = s.Now
	n.Paused, n.flushWanted, n.updating, n.gone = false, false, false, false
	n.backlog, n.streams, n.draws = nil, make(map[stream]*connection), 0
	n.Replica = replica.Open(replica.Options{Backend: &store{node: n}, Gen: 1, Seed: 1, Tombstones: true})
	n.Clock = hlc.New(n.ID, Epoch+s.Now.Milliseconds(), n.mono)
	n.Clock.Fault = func() time.Duration { return n.Skew }
	o := core.Options{
		ID: n.ID, Causal: s.Causal, Replica: n.Replica, Clock: n.Clock, Log: zap.NewNop(),
		MaxSkew: s.MaxSkew, TombstoneMaxAge: 24 * time.Hour,
		Network: n, Synced: founds,
	}
	if s.Boot != nil {
		s.Boot(n, &o)
	}
	n.Core, n.synced = core.New(o), o.Synced
	n.Later(time.Duration(s.Rand.Int64N(int64(peers.DigestEvery))), n.tick)
}

// newID draws an id whose clock's ten bits no other node has, while there are as
// many: two nodes of the same bits may write one key under one version.
func (s *Net) newID() uint64 {
	for {
		id := max(s.Rand.Uint64(), 1)
		clash := false
		for other := range s.byID {
			clash = clash || (other^id)&(hlc.Nodes-1) == 0
		}
		if !clash || len(s.Nodes) > hlc.Nodes/2 {
			return id
		}
	}
}

// mono is the node's monotonic clock.
func (n *Node) mono() time.Duration {
	return time.Duration(float64(n.net.Now-n.Born) * n.pace)
}

func (n *Node) tick() {
	n.Core.Tick()
	if !n.Synced() {
		n.Core.BeginSync(func(err error) {
			if err == nil {
				n.Later(0, n.endSync) // not under the core's mutex
			}
		})
	}
	n.onChange()
	n.Later(peers.DigestEvery, n.tick)
}

func (n *Node) endSync() {
	if n.Synced() {
		return
	}
	n.Core.EndSync()
	n.synced = true
	if n.net.OnSynced != nil {
		n.net.OnSynced(n)
	}
}

// Synced reports whether n is up, and its initial sync complete.
func (n *Node) Synced() bool { return n.Core != nil && n.synced }

// onChange is called after each input of the core.
func (n *Node) onChange() {
	n.poll()
	if n.net.OnChange != nil && n.Core != nil {
		n.net.OnChange(n)
	}
}

// Crash ends a process, whose memory is lost. Its peers notice that a while later.
func (s *Net) Crash(slot int) {
	n := s.Nodes[slot]
	if n.Core == nil {
		return
	}
	n.life++
	n.Core, n.Replica, n.backlog, n.Paused = nil, nil, nil, false
	s.changed()
}

// Restart starts a slot's process again, without data and with a new id. No node lists the old
// one.
func (s *Net) Restart(slot int) {
	s.Crash(slot)
	delete(s.byID, s.Nodes[slot].ID)
	s.Nodes[slot].boot(false)
	s.list()
	s.changed()
}

// Leave is Crash, and removes the node from all lists.
func (s *Net) Leave(slot int) {
	s.Crash(slot)
	s.Nodes[slot].gone = true
	delete(s.byID, s.Nodes[slot].ID)
	s.list()
	s.changed()
}

// Pause stops a process; incoming frames wait.
func (s *Net) Pause(slot int) { s.Nodes[slot].Paused = s.Nodes[slot].Core != nil }

// Resume continues it.
func (s *Net) Resume(slot int) {
	n := s.Nodes[slot]
	n.Paused = false
	backlog := n.backlog
	n.backlog = nil
	for _, e := range backlog {
		e.at = s.Now
		s.push(e)
	}
}

// Partition breaks exactly the links that blocked reports; nil heals all.
func (s *Net) Partition(blocked func(from, to int) bool) {
	s.blocked = blocked
	s.changed()
}

// Between partitions the slots below n from the others.
func Between(n int) func(from, to int) bool {
	return func(from, to int) bool { return (from < n) != (to < n) }
}

func (s *Net) broken(from, to int) bool { return s.blocked != nil && s.blocked(from, to) }

// list lists the members anew.
func (s *Net) list() {
	s.order = make([]uint64, 0, len(s.Nodes))
	for _, n := range s.Nodes {
		if !n.gone {
			s.order = append(s.order, n.ID)
		}
	}
	slices.Sort(s.order)
}

// changed notifies every node of the new membership, after a delay of its own.
func (s *Net) changed() {
	for _, n := range s.Nodes {
		if n.Core != nil && !n.updating {
			n.updating = true
			n.Later(s.Detect/2+time.Duration(n.Draw()*float64(s.Detect)), func() {
				n.updating = false
				n.updateMembers()
				n.onChange()
			})
		}
	}
}

// updateMembers passes the membership to the core.
func (n *Node) updateMembers() { n.Core.SetMembers(n.net.members(n), n.net.order) }

// members are those n keeps a record of.
func (s *Net) members(n *Node) []peers.Member {
	var ms []peers.Member
	add := func(id uint64) {
		if o := s.byID[id]; o != n {
			ms = append(ms, peers.Member{ID: id, Name: o.Name, Alive: o.Core != nil && !s.broken(o.Slot, n.Slot) && !s.broken(n.Slot, o.Slot)})
		}
	}
	if len(s.order) <= direct {
		for _, id := range s.order {
			add(id)
		}
		return ms
	}
	at, _ := slices.BinarySearch(s.order, n.ID)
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

// Send implements [wire.Network].
func (n *Node) Send(to uint64, class cluster.Class, kind byte, body []byte) bool {
	s := n.net
	o := s.byID[to]
	if o == nil || o == n || o.Core == nil {
		return false
	}
	n.Sent.frames[kind-wire.FrameUpdates]++
	n.Sent.bytes[kind-wire.FrameUpdates] += uint64(len(body))
	st := n.streams[stream{to, class}]
	if st == nil {
		st = new(connection)
		n.streams[stream{to, class}] = st
	}
	st.n++
	// What happens to a frame depends on its sender, its receiver and its number, not on other
	// frames.
	luck := lot{wire.Mix(wire.Mix(n.ID, s.Seed+1)^to, st.n<<2|uint64(class))}
	if s.broken(n.Slot, o.Slot) || luck.draw() < s.Loss {
		return true
	}
	copies := 1
	if luck.draw() < s.Dup {
		copies = 2
	}
	for range copies {
		at := s.Now + s.Delay/2 + time.Duration(luck.exp()*float64(s.Delay)/2)
		if luck.draw() >= s.Reorder {
			at = max(at, st.last)
			st.last = at
		}
		s.push(event{at: at, node: o, life: o.life, from: n.ID, kind: kind, body: body})
	}
	return true
}

// SendJoined implements [wire.Network].
func (n *Node) SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool {
	return n.Send(to, class, kind, slices.Concat(first, second))
}

// Congested implements [wire.Network]: simulated connections have no limit.
func (n *Node) Congested(uint64) bool { return false }

// poll schedules a flush if the core is ready for one.
func (n *Node) poll() {
	if n.Core == nil || n.flushWanted || len(n.Core.Ready()) == 0 {
		return
	}
	n.flushWanted = true
	n.Later(time.Duration(n.Draw()*float64(flushWithin)), func() {
		n.flushWanted = false
		<-n.Core.Ready()
		n.Core.Flush()
	})
}

// Draw is a number from 0 to 1 that follows from the seed and how many the node
// drew before.
func (n *Node) Draw() float64 {
	n.draws++
	l := lot{wire.Mix(n.ID^n.net.Seed, n.draws<<2|3)}
	return l.draw()
}

// lot is a short run of random numbers.
type lot struct{ state uint64 }

func (l *lot) draw() float64 {
	l.state = wire.Mix(l.state, 1)
	return float64(l.state>>11) / (1 << 53)
}

// exp is exponential, of mean 1.
func (l *lot) exp() float64 { return -math.Log(1 - l.draw()) }

// Client operations. They are decided as in the engine, but never forwarded to an owner.

// Do executes op and returns the change, which is none if it had no effect.
func (n *Node) Do(op attune.Op) (attune.Change, attune.Result) {
	op.Key.Hash = n.Replica.Hash(op.Key.Text)
	for {
		var cur attune.Item
		if !op.Blind() {
			cur, _ = n.Replica.Get(context.Background(), op.Key, nil, false)
		}
		now := n.Clock.Now()
		c, res := op.Decide(&cur, now, nil)
		if c.None() {
			return c, res
		}
		if applied, _ := n.Core.Commit(&op, &c, state.DecisionOf(&op, cur.Live(now)), 0); applied {
			n.onChange()
			return c, res
		}
	}
}

// Set writes a value, which must not be modified later, and returns its version.
func (n *Node) Set(key string, value []byte) attune.Version {
	c, _ := n.Do(attune.Op{Verb: attune.Set, Key: attune.Key{Text: []byte(key)}, Value: value})
	return c.Item.Version
}

// Delete returns the tombstone's version, or 0 if there was nothing to delete.
func (n *Node) Delete(key string) attune.Version {
	c, _ := n.Do(attune.Op{Verb: attune.Delete, Key: attune.Key{Text: []byte(key)}})
	return c.Item.Version
}

// Evict removes the local version of key.
func (n *Node) Evict(key string) bool {
	defer n.onChange()
	return n.Core.Evict(attune.Key{Hash: n.Replica.Hash([]byte(key))}, attune.AnyVersion)
}

// Get returns a key's value and version, 0 if it has none.
func (n *Node) Get(key string) (value []byte, v attune.Version) {
	k := attune.Key{Text: []byte(key)}
	k.Hash = n.Replica.Hash(k.Text)
	it, err := n.Replica.Get(context.Background(), k, nil, false)
	if err != nil || (it.Expires != 0 && it.Expires <= n.Clock.Now()) {
		return nil, 0
	}
	return it.Value, it.Version
}

// Live are the nodes that are up.
func (s *Net) Live() (ns []*Node) {
	for _, n := range s.Nodes {
		if n.Core != nil {
			ns = append(ns, n)
		}
	}
	return ns
}

// Agreed reports whether all live nodes hold the same.
func (s *Net) Agreed() bool {
	live := s.Live()
	for _, n := range live { // this first, as it is cheap
		if n.Core.Hash() != live[0].Core.Hash() || n.Replica.Index.Floor() != live[0].Replica.Index.Floor() {
			return false
		}
	}
	for i, digest := 0, uint64(0); i < len(live); i++ {
		d := live[i].Replica.Index.Digest()
		if i > 0 && d != digest {
			return false
		}
		digest = d
	}
	return true
}
