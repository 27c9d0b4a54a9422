package core_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/replica/index"
)

// simBroken selects the bugs to inject into a simulation.
type simBroken struct {
	noDeps   bool // updates take effect as they come
	earlyAck bool // a member sometimes acknowledges updates that it dropped
}

const (
	storyKeys = 12
	// storyQuiet is how long a healed cluster may take to agree.
	storyQuiet = 30 * time.Second
)

// story is a random run of a cluster, and its invariants.
type story struct {
	t   *testing.T
	s   *sim.Net
	rng *rand.Rand
	b   simBroken

	keys   []string
	hash   []attune.KeyHash
	issued []map[index.Mark]*storyWrite // by key
	byMark map[simMark]*storyWrite
	// safe is up to which seq the updates of an origin that crashed were held by some member at
	// every moment since.
	safe   map[uint64]uint64
	floors []attune.Version
	bad    []string
	writes int
}

type simMark struct {
	key  int
	mark index.Mark
}

// storyWrite is an acknowledged change.
type storyWrite struct {
	origin, seq uint64
	value       string
	past        []index.Mark // the state of each key on its node at that time
}

func newStory(t *testing.T, seed uint64, causal bool, b simBroken) *story {
	rng := rand.New(rand.NewPCG(seed, 2))
	c := sim.Config{
		Seed: seed, Causal: causal, Size: 3 + rng.IntN(4), Delay: time.Duration(1+rng.IntN(20)) * time.Millisecond,
		Drift: 1e-4, Detect: time.Duration(100+rng.IntN(2000)) * time.Millisecond,
	}
	if seed%8 == 0 {
		c.Size = 20 // more than a full mesh
	}
	if rng.IntN(2) == 0 {
		c.Loss, c.Dup, c.Reorder = 0.2*rng.Float64(), 0.1*rng.Float64(), 0.2*rng.Float64()
	}
	if b.noDeps {
		c.Reorder = 0.3
	}
	switch rng.IntN(3) {
	case 1:
		c.Skew = 2 * time.Second
	case 2:
		c.Skew = time.Hour
	}
	w := &story{t: t, rng: rng, b: b, byMark: make(map[simMark]*storyWrite), safe: make(map[uint64]uint64)}
	c.Boot = w.attend
	w.s = sim.New(c)
	for i := range storyKeys {
		w.keys = append(w.keys, fmt.Sprint("key", i))
		w.hash = append(w.hash, w.s.Nodes[0].Replica.Hash([]byte(w.keys[i])))
	}
	w.issued = make([]map[index.Mark]*storyWrite, storyKeys)
	for i := range w.issued {
		w.issued[i] = make(map[index.Mark]*storyWrite)
	}
	w.s.OnSynced = w.begins
	if b.earlyAck {
		w.s.Intercept = w.ackEarly
	}
	return w
}

// attend observes every remote change that a core applies.
func (w *story) attend(n *sim.Node, o *core.Options) {
	if w.b.noDeps {
		o.Causal = false
	}
	o.Applied = func(c *attune.Change) { w.arrived(n, c) }
}

func (w *story) fault(format string, args ...any) {
	if len(w.bad) < 5 {
		w.bad = append(w.bad, fmt.Sprintf("at %v: ", w.s.Now)+fmt.Sprintf(format, args...))
	}
}

// arrived checks that nothing is readable before its dependencies.
func (w *story) arrived(n *sim.Node, c *attune.Change) {
	i := slices.Index(w.hash, c.Key.Hash)
	mark := index.MarkOf(c.Item.Version, c.Item.Deleted && c.Item.Version == c.Prior)
	made := w.byMark[simMark{i, mark}]
	if made == nil {
		w.fault("%s has %x of %s, which was never written", n.Name, uint64(mark), w.keys[i])
		return
	}
	if w.s.Causal && n.Synced() {
		w.follows(n, i, made)
	}
}

// begins checks the same for all items of a member that begins to serve.
func (w *story) begins(n *sim.Node) {
	for i, h := range w.hash {
		if made := w.issued[i][n.Replica.Index.MarkOf(h)]; made != nil && w.s.Causal {
			w.follows(n, i, made)
		}
	}
}

// follows checks that n has everything that a change of key i depends on.
func (w *story) follows(n *sim.Node, i int, made *storyWrite) {
	for j, m := range made.past {
		if has := n.Replica.Index.MarkOf(w.hash[j]); m.Newer(has) && m.Version() > n.Replica.Index.Floor() {
			w.fault("%s shows %s=%q and has %x of %s, where it was written: %x", n.Name, w.keys[i], made.value, uint64(has), w.keys[j], uint64(m))
		}
	}
}

// ackEarly drops some frames of updates after noting them as received.
func (w *story) ackEarly(n *sim.Node, from uint64, kind byte, body []byte) bool {
	if kind != wire.FrameUpdates || n.Draw() < 0.9 {
		return false
	}
	st := n.Core.State()
	r := wire.NewReader(body[1:])
	var prev wire.Update
	var u wire.Decoded
	for len(r.Rest) > 0 && r.Update(&prev, &u) {
		if u.Seq == st.Seq(u.Origin)+1 {
			st.Adopt(&state.Transfer{Vector: []wire.Dependency{{Origin: u.Origin, Seq: u.Seq}}}, st.Clock.Mono())
		}
		prev = u.Update
	}
	return true
}

// note remembers a change that n has just made.
func (w *story) note(n *sim.Node, i int, mark index.Mark, value string, past []index.Mark) {
	if mark == 0 {
		return
	}
	w.writes++
	if w.byMark[simMark{i, mark}] != nil {
		if !mark.Evicted() {
			w.fault("two changes of %s are %x", w.keys[i], uint64(mark))
		}
		past = nil // either of them may arrive
	}
	made := &storyWrite{n.ID, n.Core.Written(), value, past}
	w.byMark[simMark{i, mark}], w.issued[i][mark] = made, made
}

// act is one thing a client does.
func (w *story) act() {
	n := w.s.Nodes[w.rng.IntN(len(w.s.Nodes))]
	if n.Core == nil || n.Paused || !n.Synced() {
		return
	}
	i := w.rng.IntN(storyKeys)
	past := make([]index.Mark, storyKeys)
	for j, h := range w.hash {
		past[j] = n.Replica.Index.MarkOf(h)
	}
	switch w.rng.IntN(20) {
	case 0, 1, 2:
		w.note(n, i, index.MarkOf(n.Delete(w.keys[i]), false), "", past)
	case 3, 4:
		if m := n.Replica.Index.MarkOf(w.hash[i]); n.Evict(w.keys[i]) {
			w.note(n, i, index.MarkOf(m.Version(), true), "", past)
		}
	case 5:
		if w.rng.IntN(10) == 0 {
			n.Core.FlushAll()
			w.floors = append(w.floors, n.Replica.Index.Floor())
		}
	default:
		value := fmt.Sprint(n.Name, "/", w.writes)
		w.note(n, i, index.MarkOf(n.Set(w.keys[i], []byte(value)), false), value, past)
	}
}

// crash ends a node, and notes the updates that are lost with it.
func (w *story) crash(slot int) {
	gone := w.s.Nodes[slot]
	if gone.Core == nil {
		return
	}
	w.safe[gone.ID] = gone.Core.Written()
	w.s.Crash(slot)
	for origin, seq := range w.safe {
		held := uint64(0)
		for _, n := range w.s.Live() {
			held = max(held, seqOf(n.Core, origin))
		}
		w.safe[origin] = min(seq, held)
	}
}

// trouble injects or heals one fault.
func (w *story) trouble() {
	slot := w.rng.IntN(len(w.s.Nodes))
	n := w.s.Nodes[slot]
	switch w.rng.IntN(9) {
	case 0:
		if len(w.s.Live()) > 2 {
			w.crash(slot)
		}
	case 1, 2:
		if n.Core == nil && w.rng.IntN(4) == 0 {
			w.s.Leave(slot) // until all is healed
		} else if n.Core == nil {
			w.s.Restart(slot)
		}
	case 3:
		w.s.Partition(sim.Between(1 + w.rng.IntN(len(w.s.Nodes)-1)))
	case 4: // one way
		w.s.Partition(func(from, to int) bool { return from == slot && to != slot })
	case 5:
		w.s.Partition(nil)
	case 6:
		w.s.Pause(slot)
	case 7:
		for i := range w.s.Nodes {
			w.s.Resume(i)
		}
	case 8: // its clock jumps
		n.Skew = []time.Duration{0, time.Second, time.Hour, -time.Hour}[w.rng.IntN(4)]
	}
}

// play runs the story and returns the violations.
func (w *story) play() []string {
	s := w.s
	s.Run(time.Second)
	for end := s.Now + 20*time.Second; s.Now < end; {
		w.act()
		if w.rng.IntN(30) == 0 {
			w.trouble()
		}
		if w.rng.IntN(4) > 0 {
			s.Run(time.Duration(w.rng.IntN(100)) * time.Millisecond)
		}
	}
	s.Partition(nil)
	s.Loss, s.Dup, s.Reorder = 0, 0, 0
	for i, n := range s.Nodes {
		s.Resume(i)
		if n.Core == nil {
			s.Restart(i)
		}
	}
	began := s.Now
	if !s.Until(storyQuiet, 50*time.Millisecond, s.Agreed) {
		w.fault("%v after all was healed they do not agree", storyQuiet)
		for _, n := range s.Nodes {
			w.fault("%s: digest %x, vector %x", n.Name, n.Replica.Index.Digest(), n.Core.Vector())
		}
		return w.bad
	}
	w.t.Logf("%d nodes, %d changes, agreed after %v; trace %x", len(s.Nodes), w.writes, s.Now-began, s.Trace)
	w.checkData()
	return w.bad
}

// checkData checks the data of a cluster that has converged.
func (w *story) checkData() {
	n := w.s.Nodes[0]
	floor := attune.Version(0)
	for _, f := range w.floors {
		floor = max(floor, f)
	}
	if f := n.Replica.Index.Floor(); f > floor {
		w.fault("floor %x, which was never set", uint64(f))
	} else {
		floor = f // a flush may have been lost with its node
	}
	for i, key := range w.keys {
		has := n.Replica.Index.MarkOf(w.hash[i])
		made := w.issued[i][has]
		if has != 0 && made == nil {
			w.fault("%s is %x, which was never written", key, uint64(has))
			continue
		}
		for mark, m := range w.issued[i] {
			safe, crashed := w.safe[m.origin]
			if (!crashed || m.seq <= safe) && mark.Newer(has) && mark.Version() > floor {
				w.fault("%s is %x; lost is %x, %q, update %d of %x", key, uint64(has), uint64(mark), m.value, m.seq, m.origin)
			}
		}
		for _, o := range w.s.Nodes {
			value, v := o.Get(key)
			if made == nil || made.value == "" {
				if v != 0 {
					w.fault("%s shows %s=%q, which is dead", o.Name, key, value)
				}
			} else if string(value) != made.value {
				w.fault("%s shows %s=%q, want %q", o.Name, key, value, made.value)
			}
		}
	}
	for _, o := range w.s.Nodes {
		if !sketchIsRight(o.Core) {
			w.fault("the sketch of %s is not that of its index", o.Name)
		}
	}
}

// simSeeds are few by default; ATTUNE_SIM_SEEDS=1000 is for a nightly run, and ATTUNE_SIM_SEED=17
// selects one.
func simSeeds(t *testing.T, few int) []uint64 {
	t.Helper()
	number := func(name string) uint64 {
		n, err := strconv.ParseUint(os.Getenv(name), 10, 64)
		if err != nil && os.Getenv(name) != "" {
			t.Fatal(name, err)
		}
		return n
	}
	if seed := number("ATTUNE_SIM_SEED"); seed != 0 {
		return []uint64{seed}
	}
	var seeds []uint64
	for i := range max(number("ATTUNE_SIM_SEEDS"), uint64(few)) {
		seeds = append(seeds, i+1)
	}
	return seeds
}

func TestSimStoriesEndWell(t *testing.T) {
	for _, causal := range []bool{false, true} {
		for _, seed := range simSeeds(t, 8) {
			t.Run(fmt.Sprintf("causal=%v/%d", causal, seed), func(t *testing.T) {
				if bad := newStory(t, seed, causal, simBroken{}).play(); len(bad) > 0 {
					t.Errorf("ATTUNE_SIM_SEED=%d:\n%s", seed, strings.Join(bad, "\n"))
				}
			})
		}
	}
}

// TestSimStoriesCatch: the checks detect injected bugs.
func TestSimStoriesCatch(t *testing.T) {
	for name, b := range map[string]simBroken{
		"dependencies ignored":           {noDeps: true},
		"acknowledged before it is here": {earlyAck: true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(20) {
				if bad := newStory(t, seed+1, true, b).play(); len(bad) > 0 {
					t.Logf("seed %d: %s", seed+1, bad[0])
					return
				}
			}
			t.Error("20 stories ended well")
		})
	}
}
