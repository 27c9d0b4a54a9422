package gossip

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

func mustFlushPrefix(t *testing.T, k *core, prefix string) {
	t.Helper()
	c, err := k.replica.PrefixRule([]byte(prefix))
	if err == nil {
		err = k.flushPrefix(&c)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// fetchAwaited stands in for that of the engine.
func (n *simNode) fetchAwaited() {
	for _, key := range n.replica.Awaited() {
		if _, err := n.replica.Get(context.Background(), key, nil, false); err != nil {
			n.replica.RestoreLater(key, attune.Item{Stored: n.replica.Peek(key, false).Stored, Value: []byte("v")})
		}
	}
}

// purge runs a Purge for this life of n.
func (n *simNode) purge(t *testing.T) {
	p := replica.Purge{Replica: n.replica, Now: n.wall, Active: n.core.serves}
	p.Remove = func(_ context.Context, removals []attune.Change) {
		for _, c := range removals {
			n.core.evictKey(c.Key, c.Prior)
		}
	}
	var step func()
	step = func() {
		n.fetchAwaited()
		if err := p.Step(context.Background()); err != nil {
			t.Fatal(err)
		}
		n.later(time.Duration(n.draw()*float64(2*time.Second)), step)
	}
	n.later(time.Second, step)
}

// A member that has applied the flush of a prefix never shows an older value again, whatever its peers
// have touched meanwhile. In the end all agree, have every later write, and no rule.
func TestSimFlushedPrefixesStayFlushed(t *testing.T) {
	for _, causal := range []bool{false, true} {
		for _, seed := range simSeeds(t, 4) {
			t.Run(fmt.Sprintf("causal=%v/%d", causal, seed), func(t *testing.T) { prefixStory(t, seed, causal) })
		}
	}
}

func prefixStory(t *testing.T, seed uint64, causal bool) {
	rng := rand.New(rand.NewPCG(seed, 3))
	s := newSimNet(simConfig{
		seed: seed, causal: causal, nodes: 4, delay: 20 * time.Millisecond, loss: 0.1, dup: 0.05, reorder: 0.2,
		skew: 200 * time.Millisecond, maxSkew: time.Second,
	})
	var keys []string
	for i := range 27 {
		keys = append(keys, fmt.Sprintf("%d%d%d", i/9, i/3%3, i%3))
	}
	item := func(n *simNode, key string) attune.Item {
		return n.replica.Peek(attune.Key{Text: []byte(key), Hash: n.replica.Hash([]byte(key))}, false)
	}
	floors := make(map[*replica.Replica][]attune.Version) // the newest that each has had, by key
	s.born = func(n *simNode) {
		floors[n.replica] = make([]attune.Version, len(keys))
		n.purge(t)
	}
	for _, n := range s.nodes {
		s.born(n)
	}
	s.onChange = func(n *simNode) {
		had := floors[n.replica]
		for i, key := range keys {
			had[i] = max(had[i], n.replica.PrefixFloor([]byte(key)))
			if it := item(n, key); n.core.serves() && it.Version != 0 && it.Stored <= had[i] {
				t.Fatalf("at %v %s shows %s, stored %x, after flush %x", s.now, n.name, key, it.Stored, had[i])
			}
		}
	}
	newest, flushed := make(map[string]attune.Item), make(map[string]attune.Version)
	for s.now < time.Minute {
		s.run(time.Duration(rng.IntN(60)) * time.Millisecond)
		n, key := s.nodes[rng.IntN(3)], keys[rng.IntN(len(keys))] // the fourth loses its memory
		op := attune.Op{Verb: attune.Touch, Key: attune.Key{Text: []byte(key)}, Value: []byte("v")}
		switch dice := rng.IntN(600); {
		case dice < 1:
			s.restart(3)
		case dice < 4:
			s.partition(between(1 + rng.IntN(3)))
		case dice < 14:
			s.partition(nil)
		case !n.core.serves():
		case dice < 26:
			prefix := key[:1+rng.IntN(3)]
			mustFlushPrefix(t, n.core, prefix)
			for _, key := range keys {
				if strings.HasPrefix(key, prefix) {
					flushed[key] = max(flushed[key], n.replica.PrefixFloor([]byte(key)))
					if item(n, key).Version != 0 {
						t.Fatalf("%s has survived the flush of %s", key, prefix)
					}
				}
			}
		case dice < 120:
			op.Verb = attune.Add
			fallthrough
		default:
			if c, _ := n.do(op); c.Item.Version > newest[key].Version {
				newest[key] = c.Item
			}
		}
	}
	s.partition(nil)
	s.loss, s.dup, s.reorder = 0, 0, 0
	if !s.until(3*time.Minute, time.Second, func() bool {
		return s.agreed() && !s.nodes[0].replica.HasPrefixes() && s.nodes[0].replica.Stats().Tombstones == 0
	}) {
		t.Fatalf("agreed: %v, %+v", s.agreed(), s.nodes[0].replica.Stats())
	}
	for _, key := range keys {
		want := newest[key]
		if want.Stored <= flushed[key] {
			want = attune.Item{}
		}
		if got := item(s.nodes[3], key); got.Version != want.Version {
			t.Errorf("%s has version %x, want %x", key, got.Version, want.Version)
		}
	}
}

func TestAnOwnerWaitsForTheFlushOfAPrefix(t *testing.T) {
	bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
		x, key := s.nodes[0], s.keyOf(1)
		x.set(key, "5")
		time.Sleep(time.Second)
		s.ways(func(from, to *ownerNode, kind byte) []time.Duration {
			if kind == frameUpdates {
				return []time.Duration{50 * time.Millisecond}
			}
			return fast(from, to, kind)
		})
		mustFlushPrefix(t, x.core, key[:1])
		if res := x.one(x.incr(key, 1)); res.Status != attune.NotFound {
			t.Errorf("incr after the flush: %+v", res)
		}
	})
}
