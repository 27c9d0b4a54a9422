package core_test

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/sim"
)

// TestSimDeletedNeverComesBack does everything at random.
func TestSimDeletedNeverComesBack(t *testing.T) {
	attunetest.Slow(t)
	seeds := 16
	if attunetest.RaceDetector {
		seeds = 4 // a simulation has one goroutine
	}
	if s, err := strconv.Atoi(os.Getenv("ATTUNE_SIM_SEEDS")); err == nil {
		seeds = s
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			for _, share := range []int64{0, 2} { // with the second, any tombstone is pressure
				wrong, n := randomGCRun(t, uint64(seed), func(o *core.Options) { o.Collect.Share = share })
				if wrong != "" {
					t.Errorf("share %d: %s", share, wrong)
					n.dump()
				}
				t.Logf("share %d: %s; trace %x", share, n.sum(), n.Trace)
			}
		})
	}
}

// The random runs also detect each injected bug soon.
func TestSimRandomRunsShowWhatIsBroken(t *testing.T) {
	attunetest.Slow(t)
	if attunetest.RaceDetector {
		t.Skip("it is about the checks, and slow")
	}
	for name, tune := range map[string]func(o *core.Options){
		"no floor":   func(o *core.Options) { o.Collect.Faults.NoHorizon = true },
		"no waiting": func(o *core.Options) { o.Collect.Faults.NoWaiting, o.Collect.Faults.NoGathering = true, true },
	} {
		seen, runs := "", uint64(0)
		for ; runs < 40 && seen == ""; runs++ {
			seed := runs
			if name == "no floor" {
				seed = runs + runs&^3 + 4 // those in which nodes are expelled
			}
			seen, _ = randomGCRun(t, seed, tune)
		}
		t.Logf("%s, after %d runs: %s", name, runs, seen)
		if seen == "" {
			t.Errorf("%s: nothing wrong was seen", name)
		}
	}
}

// randomGCRun runs one seed. In half of them nodes lose their data, in half they are expelled, and
// in a quarter there is neither, and no acknowledged write is lost. It returns the first violation,
// or "".
func randomGCRun(t *testing.T, seed uint64, tune func(o *core.Options)) (wrong string, n *gcNet) {
	crashes, expels := seed&2 != 0, seed&4 != 0
	n = newGCNet(t, sim.Config{
		Seed: seed, Size: 3 + int(seed%3), Causal: seed&1 != 0, Delay: 5 * time.Millisecond,
		Loss: 0.05 * float64(seed%5), Dup: 0.05, Reorder: 0.05 * float64(seed%3), Skew: 200 * time.Millisecond,
	}, func(o *core.Options) {
		if expels {
			o.TombstoneMaxAge = 15 * time.Second
		}
		if tune != nil {
			tune(o)
		}
	})
	type ack struct {
		version attune.Version
		value   string // "" for a delete
	}
	newest := make(map[string]ack)
	deleted := make(map[string]attune.Version)
	for step := range 600 {
		m := n.Nodes[n.Rand.IntN(len(n.Nodes))]
		key := fmt.Sprint("k", n.Rand.IntN(12))
		if m.Core != nil && m.Synced() && !m.Paused {
			switch n.Rand.IntN(10) {
			case 0, 1, 2, 3:
				if a := (ack{n.set(m.Slot, key, fmt.Sprint(step)), fmt.Sprint(step)}); a.version > newest[key].version {
					newest[key] = a
				}
			case 4, 5, 6:
				if v := m.Delete(key); v != 0 {
					deleted[key] = max(deleted[key], v)
					if v > newest[key].version {
						newest[key] = ack{version: v}
					}
				}
			case 7:
				if crashes || expels {
					m.Evict(key)
				}
			case 8:
				n.keys[key] = m.Replica.Hash([]byte(key))
				c, _ := m.Do(attune.Op{Verb: attune.Set, Key: attune.Key{Text: []byte(key)}, Value: []byte("ttl"), Exptime: 1})
				if v := c.Item.Version; v > newest[key].version {
					newest[key] = ack{version: v}
				}
			}
		}
		switch n.Rand.IntN(60) {
		case 0:
			cut := n.Rand.IntN(len(n.Nodes))
			n.Partition(func(from, to int) bool { return (from == cut) != (to == cut) })
		case 1, 2:
			n.Partition(nil)
		case 3:
			if crashes && !slices.ContainsFunc(n.Nodes, func(o *sim.Node) bool { return o.Core == nil || !o.Synced() }) {
				n.Crash(m.Slot) // its peers have everything
			}
		case 4:
			for _, o := range n.Nodes {
				if o.Core == nil {
					n.Restart(o.Slot)
				}
			}
		case 5:
			n.Pause(m.Slot)
		case 6:
			for _, o := range n.Nodes {
				if o.Paused {
					n.Resume(o.Slot)
				}
			}
		case 7:
			n.Run(20 * time.Second)
		case 8:
			for _, o := range n.Live() {
				o.Core.State().Ring.Limit = 1 + n.Rand.IntN(4000) // so that replication alone does not deliver everything
			}
		}
		n.Run(time.Duration(n.Rand.IntN(400)) * time.Millisecond)
	}
	n.Partition(nil)
	for _, o := range n.Nodes {
		if o.Paused {
			n.Resume(o.Slot)
		}
		if o.Core == nil {
			n.Restart(o.Slot)
		}
	}
	n.Run(3 * time.Second) // all ttls have run out
	equal := n.Until(3*time.Minute, 50*time.Millisecond, func() bool {
		for _, m := range n.Live() {
			m.Replica.Free(m.Clock.Now(), 100)
		}
		return n.forgotten()
	})
	if n.wrong != "" {
		return n.wrong, n
	} else if !equal {
		return "they do not agree, or do not forget", n
	}
	for key, v := range deleted {
		if _, live := n.Nodes[0].Get(key); live != 0 && live < v && !crashes {
			return fmt.Sprintf("%s is there in version %d, and was deleted in version %d", key, live, v), n
		}
	}
	for key, a := range newest {
		if got, live := n.Nodes[0].Get(key); !crashes && !expels && string(got) != a.value {
			return fmt.Sprintf("%s is %q of version %d, and the newest write %q of version %d", key, got, live, a.value, a.version), n
		}
	}
	return "", n
}
