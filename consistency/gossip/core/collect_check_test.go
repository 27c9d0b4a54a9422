package core_test

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/sim"
)

// gcNet is a simulated cluster that collects tombstones every second, with a maxSkew of one: a horizon
// is two seconds old. Every node's every entry is watched: see check.
type gcNet struct {
	*sim.Net
	t    testing.TB
	keys map[string]attune.KeyHash
	// floor is, by process and key, the newest version the node has seen.
	floor map[uint64]map[string]attune.Version
	wrong string // the first promise broken
}

func newGCNet(t testing.TB, c sim.Config, tune func(o *core.Options)) *gcNet {
	c.MaxSkew = time.Second
	c.Boot = func(_ *sim.Node, o *core.Options) {
		o.Collect.Every = time.Second
		if tune != nil {
			tune(o)
		}
	}
	n := &gcNet{Net: sim.New(c), t: t, keys: make(map[string]attune.KeyHash), floor: make(map[uint64]map[string]attune.Version)}
	n.OnChange = n.check
	n.Run(2 * time.Second)
	return n
}

// check verifies the guarantee for a client of one node: an item that it saw removed does not
// reappear.
func (n *gcNet) check(m *sim.Node) {
	floor := n.floor[m.ID]
	if floor == nil {
		floor = make(map[string]attune.Version)
		n.floor[m.ID] = floor
	}
	for key, h := range n.keys {
		mark := m.Replica.Index.MarkOf(h)
		if v := mark.Version(); v > floor[key] {
			floor[key] = v
		} else if _, live := m.Get(key); live != 0 && live < floor[key] && n.wrong == "" {
			n.wrong = fmt.Sprintf("at %v %s shows %s of version %d, and knew version %d of it before", n.Now, m.Name, key, live, floor[key])
		}
	}
}

func (n *gcNet) set(slot int, key, value string) attune.Version {
	n.keys[key] = n.Nodes[slot].Replica.Hash([]byte(key))
	return n.Nodes[slot].Set(key, []byte(value))
}

func (n *gcNet) mustRun(d time.Duration) {
	n.t.Helper()
	n.Run(d)
	if n.wrong != "" {
		n.t.Fatal(n.wrong)
	}
}

// eventually runs until ok, for d at most.
func (n *gcNet) eventually(d time.Duration, what string, ok func() bool) {
	n.t.Helper()
	if done := n.Until(d, 50*time.Millisecond, ok); n.wrong != "" {
		n.t.Fatal(n.wrong)
	} else if !done {
		n.dump()
		n.t.Fatalf("not within %v: %s", d, what)
	}
}

func (n *gcNet) dump() {
	for _, m := range n.Live() {
		n.t.Logf("%s (%d): synced %v, horizon %d, %+v, %+v", m.Name, m.ID, m.Synced(), m.Replica.Index.Collected(), m.Core.Status().Collect, m.Replica.Stats())
	}
}

// sum adds up the counters of all collectors.
func (n *gcNet) sum() string {
	var collections, aborted, expulsions, pulls uint64
	for _, m := range n.Live() {
		c := m.Core.Status().Collect
		collections, aborted, expulsions, pulls = collections+c.Runs, aborted+c.Aborted, expulsions+c.Expulsions, pulls+c.Pulls
	}
	return fmt.Sprintf("%d agreements, %d given up, %d expulsions, %d reconciliations for it", collections, aborted, expulsions, pulls)
}

// tombstones are those of all live nodes.
func (n *gcNet) tombstones() (sum int64) {
	for _, m := range n.Live() {
		sum += m.Replica.Stats().Tombstones
	}
	return sum
}

// forgotten reports whether all live nodes hold the same data, and no tombstones.
func (n *gcNet) forgotten() bool {
	for _, m := range n.Live() {
		if cell := m.Core.Status().Cell; cell != n.Live()[0].Core.Status().Cell || int(cell.Count) != m.Replica.Len() {
			return false
		}
	}
	return n.tombstones() == 0 && n.Agreed()
}

// shows returns what the live nodes have of a key: "" for nothing.
func (n *gcNet) shows(key string) (values []string) {
	for _, m := range n.Live() {
		v, _ := m.Get(key)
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
		n.Nodes[i%len(n.Nodes)].Set(fmt.Sprint("fill", i), make([]byte, 50))
	}
	n.Run(time.Second)
	for i := range count {
		m := n.Nodes[(i+1)%len(n.Nodes)]
		if m.Delete(fmt.Sprint("fill", i)) == 0 {
			n.t.Fatal("it was not there")
		}
	}
}

// coordinator is the node with the lowest id.
func (n *gcNet) coordinator() *sim.Node {
	first := n.Live()[0]
	for _, m := range n.Live() {
		if m.ID < first.ID {
			first = m
		}
	}
	return first
}
