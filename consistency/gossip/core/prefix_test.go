package core_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/test/attunetest"
)

func mustFlushPrefix(t *testing.T, n *sim.Node, prefix string) {
	t.Helper()
	c, err := n.Replica.Index.PrefixRule([]byte(prefix))
	if err == nil {
		err = n.Core.FlushPrefix(&c)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// fetchAwaited stands in for the search for named values.
func fetchAwaited(n *sim.Node) {
	for _, key := range n.Replica.Missing.TakeNamed() {
		if _, err := n.Replica.Get(context.Background(), key, nil, false); err != nil {
			n.Replica.Values.RestoreLater(key, attune.Item{Stored: n.Replica.Peek(key, false).Stored, Value: []byte("v")})
		}
	}
}

func serves(n *sim.Node) bool {
	_, serves := n.Core.Readiness()
	return serves
}

// purge runs a Purge for this life of n.
func purge(t *testing.T, n *sim.Node) {
	p := replica.Purge{Replica: n.Replica, Now: n.Clock.Now, Active: func() bool { return serves(n) }}
	p.Remove = func(_ context.Context, removals []attune.Change) {
		for _, c := range removals {
			n.Core.Evict(c.Key, c.Prior)
		}
	}
	var step func()
	step = func() {
		fetchAwaited(n)
		if err := p.Step(context.Background()); err != nil {
			t.Fatal(err)
		}
		n.Later(time.Duration(n.Draw()*float64(2*time.Second)), step)
	}
	n.Later(time.Second, step)
}

// A member that has applied the flush of a prefix never shows an older value again, whatever its peers
// have touched meanwhile. In the end all agree, have every later write, and no rule.
func TestSimFlushedPrefixesStayFlushed(t *testing.T) {
	attunetest.Slow(t)
	for _, causal := range []bool{false, true} {
		for _, seed := range simSeeds(t, 4) {
			t.Run(fmt.Sprintf("causal=%v/%d", causal, seed), func(t *testing.T) { prefixStory(t, seed, causal) })
		}
	}
}

func prefixStory(t *testing.T, seed uint64, causal bool) {
	rng := rand.New(rand.NewPCG(seed, 3))
	var keys []string
	for i := range 27 {
		keys = append(keys, fmt.Sprintf("%d%d%d", i/9, i/3%3, i%3))
	}
	floors := make(map[*replica.Replica][]attune.Version) // the newest that each has had, by key
	s := sim.New(sim.Config{
		Seed: seed, Causal: causal, Size: 4, Delay: 20 * time.Millisecond, Loss: 0.1, Dup: 0.05, Reorder: 0.2,
		Skew: 200 * time.Millisecond, MaxSkew: time.Second,
		Boot: func(n *sim.Node, _ *core.Options) {
			floors[n.Replica] = make([]attune.Version, len(keys))
			purge(t, n)
		},
	})
	item := func(n *sim.Node, key string) attune.Item {
		return n.Replica.Peek(attune.Key{Text: []byte(key), Hash: n.Replica.Hash([]byte(key))}, false)
	}
	s.OnChange = func(n *sim.Node) {
		had := floors[n.Replica]
		for i, key := range keys {
			had[i] = max(had[i], n.Replica.Index.PrefixFloor([]byte(key)))
			if it := item(n, key); serves(n) && it.Version != 0 && it.Stored <= had[i] {
				t.Fatalf("at %v %s shows %s, stored %x, after flush %x", s.Now, n.Name, key, it.Stored, had[i])
			}
		}
	}
	newest, flushed := make(map[string]attune.Item), make(map[string]attune.Version)
	for s.Now < time.Minute {
		s.Run(time.Duration(rng.IntN(60)) * time.Millisecond)
		n, key := s.Nodes[rng.IntN(3)], keys[rng.IntN(len(keys))] // the fourth loses its memory
		op := attune.Op{Verb: attune.Touch, Key: attune.Key{Text: []byte(key)}, Value: []byte("v")}
		switch dice := rng.IntN(600); {
		case dice < 1:
			s.Restart(3)
		case dice < 4:
			s.Partition(sim.Between(1 + rng.IntN(3)))
		case dice < 14:
			s.Partition(nil)
		case !serves(n):
		case dice < 26:
			prefix := key[:1+rng.IntN(3)]
			mustFlushPrefix(t, n, prefix)
			for _, key := range keys {
				if strings.HasPrefix(key, prefix) {
					flushed[key] = max(flushed[key], n.Replica.Index.PrefixFloor([]byte(key)))
					if item(n, key).Version != 0 {
						t.Fatalf("%s has survived the flush of %s", key, prefix)
					}
				}
			}
		case dice < 120:
			op.Verb = attune.Add
			fallthrough
		default:
			if c, _ := n.Do(op); c.Item.Version > newest[key].Version {
				newest[key] = c.Item
			}
		}
	}
	s.Partition(nil)
	s.Loss, s.Dup, s.Reorder = 0, 0, 0
	if !s.Until(3*time.Minute, time.Second, func() bool {
		return s.Agreed() && !s.Nodes[0].Replica.Index.HasPrefixes() && s.Nodes[0].Replica.Stats().Tombstones == 0
	}) {
		t.Fatalf("agreed: %v, %+v", s.Agreed(), s.Nodes[0].Replica.Stats())
	}
	for _, key := range keys {
		want := newest[key]
		if want.Stored <= flushed[key] {
			want = attune.Item{}
		}
		if got := item(s.Nodes[3], key); got.Version != want.Version {
			t.Errorf("%s has version %x, want %x", key, got.Version, want.Version)
		}
	}
}
