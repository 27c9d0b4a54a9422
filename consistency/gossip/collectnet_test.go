package gossip

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/attunekv/attune"
)

// gcNet is a simulated cluster that collects tombstones every second, with a maxSkew of one: a horizon
// is two seconds old. Every node's every entry is watched: see check.
type gcNet struct {
	*simNet
	t    testing.TB
	tune func(c *collector)
	keys map[string]attune.KeyHash
	// floor is, by process and key, the newest version the node has seen.
	floor map[uint64]map[string]attune.Version
	wrong string // the first promise broken
}

func newGCNet(t testing.TB, c simConfig, tune func(c *collector)) *gcNet {
	c.maxSkew = time.Second
	n := &gcNet{simNet: newSimNet(c), t: t, tune: tune, keys: make(map[string]attune.KeyHash), floor: make(map[uint64]map[string]attune.Version)}
	n.born = func(m *simNode) {
		m.core.gc.every = time.Second
		if n.tune != nil {
			n.tune(&m.core.gc)
		}
	}
	for _, m := range n.nodes {
		n.born(m)
	}
	n.simNet.onChange = n.check
	n.run(2 * time.Second)
	return n
}

// check verifies the guarantee for a client of one node: an item that it saw removed does not
// reappear.
func (n *gcNet) check(m *simNode) {
	floor := n.floor[m.id]
	if floor == nil {
		floor = make(map[string]attune.Version)
		n.floor[m.id] = floor
	}
	for key, h := range n.keys {
		mark := m.replica.MarkOf(h)
		if v := mark.Version(); v > floor[key] {
			floor[key] = v
		} else if _, live := m.get(key); live != 0 && live < floor[key] && n.wrong == "" {
			n.wrong = fmt.Sprintf("at %v %s shows %s of version %d, and knew version %d of it before", n.now, m.name, key, live, floor[key])
		}
	}
}

func (n *gcNet) set(slot int, key, value string) attune.Version {
	n.keys[key] = n.nodes[slot].replica.Hash([]byte(key))
	return n.nodes[slot].set(key, []byte(value))
}

func (n *gcNet) mustRun(d time.Duration) {
	n.t.Helper()
	if n.run(d); n.wrong != "" {
		n.t.Fatal(n.wrong)
	}
}

// eventually runs until ok, for d at most.
func (n *gcNet) eventually(d time.Duration, what string, ok func() bool) {
	n.t.Helper()
	if done := n.until(d, 50*time.Millisecond, ok); n.wrong != "" {
		n.t.Fatal(n.wrong)
	} else if !done {
		n.dump()
		n.t.Fatalf("not within %v: %s", d, what)
	}
}

func (n *gcNet) dump() {
	for _, m := range n.live() {
		c := &m.core.gc
		n.t.Logf("%s (%d): synced %v, behind %v, vow %v, waits %q, collected %d, %+v, tombstones %d, items %d", m.name, m.id,
			m.core.synced, c.behind, c.promise, c.waits, m.replica.Collected(), c.gcCounters, m.replica.Stats().Tombstones, m.replica.Len())
	}
}

// sum adds up the counters of all collectors.
func (n *gcNet) sum() string {
	var collections, aborted, expulsions, pulls uint64
	for _, m := range n.live() {
		c := &m.core.gc
		collections, aborted, expulsions, pulls = collections+c.runs, aborted+c.aborted, expulsions+c.expulsions, pulls+c.pulls
	}
	return fmt.Sprintf("%d cuts, %d given up, %d expulsions, %d reconciliations for it", collections, aborted, expulsions, pulls)
}

// tombstones are those of all live nodes.
func (n *gcNet) tombstones() (sum int64) {
	for _, m := range n.live() {
		sum += m.replica.Stats().Tombstones
	}
	return sum
}

// forgotten reports whether all live nodes hold the same data, and no tombstones.
func (n *gcNet) forgotten() bool {
	for _, m := range n.live() {
		if c := m.core; c.sketch.Total() != n.live()[0].core.sketch.Total() || int(c.sketch.Total().Count) != m.replica.Len() {
			return false
		}
	}
	return n.tombstones() == 0 && n.agreed()
}

// shows returns what the live nodes have of a key: "" for nothing.
func (n *gcNet) shows(key string) (values []string) {
	for _, m := range n.live() {
		v, _ := m.get(key)
		values = append(values, string(v))
	}
	return values
}

func (n *gcNet) wantShown(key string, want ...string) {
	n.t.Helper()
	if got := n.shows(key); !reflect.DeepEqual(got, want) {
		n.t.Errorf("%s is %q, want %q", key, got, want)
	}
}

// fill writes and deletes n keys at random nodes.
func (n *gcNet) fill(count int) {
	for i := range count {
		n.nodes[i%len(n.nodes)].set(fmt.Sprint("fill", i), make([]byte, 50))
	}
	n.run(time.Second)
	for i := range count {
		m := n.nodes[(i+1)%len(n.nodes)]
		if m.delete(fmt.Sprint("fill", i)) == 0 {
			n.t.Fatal("it was not there")
		}
	}
}

// coordinator is the node with the lowest id.
func (n *gcNet) coordinator() *simNode {
	first := n.live()[0]
	for _, m := range n.live() {
		if m.id < first.id {
			first = m
		}
	}
	return first
}
