package gossip

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/owner"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// ownerNet are engines with all their goroutines, and a network that a test controls.
type ownerNet struct {
	nodes []*ownerNode
	wg    sync.WaitGroup
	ctx   context.Context
	stop  context.CancelFunc
	// way returns the delay of each copy of a frame that arrives. Frames of one connection with
	// equal delays keep their order.
	way way
	mu  sync.Mutex // guards way and rng
	rng *rand.Rand
}

type way = func(from, to *ownerNode, kind byte) []time.Duration

func fast(*ownerNode, *ownerNode, byte) []time.Duration {
	return []time.Duration{200 * time.Microsecond}
}

// ways sets the way, and returns the previous one.
func (s *ownerNet) ways(w way) way {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.way
	s.way = w
	return was
}

// silence drops a member's frames of one kind, and returns the previous way.
func (s *ownerNet) silence(one *ownerNode, lost byte) way {
	was := s.ways(fast)
	s.ways(func(from, to *ownerNode, kind byte) []time.Duration {
		if from == one && kind == lost {
			return nil
		}
		return was(from, to, kind)
	})
	return was
}

type ownerNode struct {
	*node
	net  *ownerNet
	at   int
	id   uint64
	dead atomic.Bool
	// wait, if it is set, is called before ops that this member owns, and reports whether they are executed.
	wait  func(*attune.Call) bool
	mu    sync.Mutex
	links map[ownerLink]chan ownerFrame // guarded by mu
	down  map[int]bool                  // guarded by mu: the peers that it considers down
	got   [wire.FramesEnd]atomic.Int64  // frames, by kind
}

type ownerLink struct {
	to    int
	class cluster.Class
}

type ownerFrame struct {
	at   time.Time
	kind byte
	body []byte
}

// setup is how a member differs from the default.
type setup struct {
	ahead   time.Duration     // its clock
	backend kvadapter.Backend // nil: embedded
	limit   int64             // of its memory; 0: none
}

// openOwners makes n members that know each other. The setups are those of the last ones.
func openOwners(t testing.TB, n int, causal bool, setups ...setup) *ownerNet {
	t.Helper()
	s := &ownerNet{rng: rand.New(rand.NewPCG(uint64(n), 7)), way: fast}
	s.ctx, s.stop = context.WithCancel(context.Background())
	start := time.Now()
	for i := range n {
		var with setup
		if at := i - (n - len(setups)); at >= 0 {
			with = setups[at]
		}
		if with.backend == nil {
			with.backend = embedded(t)
		}
		x := &ownerNode{net: s, at: i, id: uint64(1000 + i), links: make(map[ownerLink]chan ownerFrame), down: make(map[int]bool)}
		e := newEngine(Options{Causal: causal})
		x.node = &node{t: t, Engine: e}
		e.replica = replica.Open(replica.Options{Backend: with.backend, MemoryLimit: with.limit, Gen: 1, Seed: 1, Tombstones: true})
		// Not the time of synctest, which is before the clock's epoch: all clocks would show that.
		e.clock = hlc.New(x.id, sim.Epoch+with.ahead.Milliseconds(), func() time.Duration { return time.Since(start) })
		self := state.Options{ID: x.id, Causal: causal, Replica: e.replica, Clock: e.clock, Log: zap.NewNop()}
		e.core = core.New(core.Options{Options: self, Network: x, Synced: true})
		x.writeAcks(1)
		e.owners = owner.New(owner.Options{
			Options: self, Core: e.core, Network: x, Nonce: uint64(i), Execute: x.executeAsOwner,
			Silence: func(uint64) time.Duration { return 0 },
		})
		s.nodes = append(s.nodes, x)
	}
	for _, x := range s.nodes {
		x.updateMembers()
		s.wg.Go(x.flushLoop)
		s.wg.Go(x.tick)
	}
	time.Sleep(1500 * time.Millisecond) // all have exchanged digests
	for _, x := range s.nodes {
		if live := x.owners.Live(); len(live) != n {
			t.Fatalf("%d owners of %d members", len(live), n)
		}
	}
	return s
}

func (x *ownerNode) writeAcks(n int) {
	x.Tune(Tuning{WriteAcks: n, MaxSkew: 5 * time.Second, TombstoneMaxAge: time.Hour})
}

func (x *ownerNode) executeAsOwner(c *attune.Call, from, to int) {
	if x.wait == nil || x.wait(c) {
		x.execute(c, from, to)
	}
}

func (s *ownerNet) close() {
	s.stop()
	for _, x := range s.nodes {
		x.owners.Close()
		x.cancel(core.ErrClosed)
		x.running.Wait()
		x.replica.Queue().Close()
	}
	s.wg.Wait()
}

// ownerCluster runs test with n members, in simulated time.
func ownerCluster(t *testing.T, n int, causal bool, test func(t *testing.T, s *ownerNet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := openOwners(t, n, causal)
		defer s.close()
		test(t, s)
	})
}

func bothLevels(t *testing.T, n int, test func(t *testing.T, s *ownerNet)) {
	for _, causal := range []bool{false, true} {
		t.Run(map[bool]string{false: "eventual", true: "causal"}[causal], func(t *testing.T) { ownerCluster(t, n, causal, test) })
	}
}

func (x *ownerNode) updateMembers() {
	var ms []peers.Member
	x.mu.Lock()
	for _, o := range x.net.nodes {
		if o != x {
			ms = append(ms, peers.Member{ID: o.id, Name: strconv.Itoa(o.at), Alive: !x.down[o.at]})
		}
	}
	x.mu.Unlock()
	x.core.SetMembers(ms, nil)
}

func (x *ownerNode) flushLoop() {
	for {
		select {
		case <-x.core.Ready():
			if !x.dead.Load() {
				x.core.Flush()
			}
			time.Sleep(time.Millisecond)
		case <-x.net.ctx.Done():
			return
		}
	}
}

func (x *ownerNode) tick() {
	for {
		select {
		case <-time.After(peers.DigestEvery):
			if !x.dead.Load() {
				x.core.Tick()
				x.owners.Tick()
			}
		case <-x.net.ctx.Done():
			return
		}
	}
}

func (x *ownerNode) SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool {
	return x.Send(to, class, kind, slices.Concat(first, second))
}

func (x *ownerNode) Congested(uint64) bool { return false }

func (x *ownerNode) Send(to uint64, class cluster.Class, kind byte, body []byte) bool {
	o := x.net.nodes[to-1000]
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.down[o.at] {
		return false
	}
	x.net.mu.Lock()
	w := x.net.way
	x.net.mu.Unlock()
	for i, d := range w(x, o, kind) {
		if i > 0 || d > time.Second {
			x.net.wg.Go(func() {
				select {
				case <-time.After(d):
					o.receive(x, kind, body)
				case <-x.net.ctx.Done():
				}
			})
			continue
		}
		l := ownerLink{o.at, class}
		q := x.links[l]
		if q == nil {
			q = make(chan ownerFrame, 1<<10)
			x.links[l] = q
			x.net.wg.Go(func() {
				for {
					select {
					case f := <-q:
						time.Sleep(time.Until(f.at))
						o.receive(x, f.kind, f.body)
					case <-x.net.ctx.Done():
						return
					}
				}
			})
		}
		select {
		case q <- ownerFrame{time.Now().Add(d), kind, body}:
		default:
			return false // as a connection whose queue is full
		}
	}
	return true
}

func (x *ownerNode) receive(from *ownerNode, kind byte, body []byte) {
	if !x.dead.Load() && x.net.ctx.Err() == nil {
		x.got[kind].Add(1)
		x.owners.Step(from.id, kind, body)
	}
}

// kill ends a member: its connections break at once, and its peers consider it down a second later.
func (s *ownerNet) kill(at int) {
	s.nodes[at].dead.Store(true)
	for _, x := range s.nodes {
		if x.at == at {
			continue
		}
		s.wg.Go(func() {
			time.Sleep(time.Millisecond)
			x.owners.Down(s.nodes[at].id, cluster.Calls)
			time.Sleep(time.Second)
			x.mu.Lock()
			x.down[at] = true
			x.mu.Unlock()
			x.updateMembers()
		})
	}
}

// submit executes a Call and waits until it is complete.
func (x *ownerNode) submit(timeout time.Duration, ops ...attune.Op) []attune.Result {
	c := &attune.Call{Ctx: context.Background(), Ops: ops, Res: make([]attune.Result, len(ops))}
	if timeout > 0 {
		c.Deadline = time.Now().Add(timeout)
	}
	done := make(chan struct{})
	c.Done = func() { close(done) }
	if !x.Write(c) {
		<-done
	}
	return c.Res
}

func (x *ownerNode) one(op attune.Op) attune.Result { return x.submit(time.Second, op)[0] }

func (x *ownerNode) incr(text string, by uint64) attune.Op {
	op := x.op(attune.Incr, text, "")
	op.Value, op.Delta = nil, by
	return op
}

// keyOf finds a key whose owner is a member.
func (s *ownerNet) keyOf(own int) string {
	x := s.nodes[0]
	for i := 0; ; i++ {
		text := fmt.Sprint("key", i)
		if owner.Of(x.owners.Live(), 0, x.key(text).Hash, nil) == s.nodes[own].id {
			return text
		}
	}
}

func (s *ownerNet) between(low, high time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return low + time.Duration(s.rng.Int64N(int64(high-low)))
}

func (s *ownerNet) chance(p float64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rng.Float64() < p
}
