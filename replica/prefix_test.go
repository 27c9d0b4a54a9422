package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/fakestore"
)

// prefixed is a replica with the least of an engine. Its clock advances a millisecond per version.
type prefixed struct {
	*Replica
	t     testing.TB
	ticks int64
	purge Purge
}

func newPrefixed(t testing.TB, b kvadapter.Backend, tombs bool) *prefixed {
	p := &prefixed{Replica: Open(Options{Backend: b, Tombstones: tombs}), t: t}
	t.Cleanup(p.Queue().Close)
	yes := func() bool { return true }
	p.purge = Purge{Replica: p.Replica, Active: yes, Now: func() int64 { return index.Epoch + p.ticks }}
	p.purge.Remove = func(_ context.Context, removals []attune.Change) {
		for _, c := range removals {
			if tombs {
				c.Item.Version = c.Prior
			}
			p.commit(c)
		}
	}
	return p
}

func (p *prefixed) next() attune.Version {
	p.ticks++
	return attune.Version(p.ticks) << timeShift
}

func (p *prefixed) must(err error) {
	if err != nil {
		p.t.Helper()
		p.t.Fatal(err)
	}
}

func (p *prefixed) commit(c attune.Change) (applied bool) {
	if c.Item.Version == 0 {
		c.Stamp(p.next())
	}
	var err error
	if p.Index.KeepsTombstones() {
		_, _, applied, err = p.Merge(&c, true, 0)
	} else {
		applied, err = p.Apply(&c)
	}
	p.must(errors.Join(err, p.AwaitStored(context.Background(), &c)))
	return applied
}

func (p *prefixed) decide(verb attune.Verb, key, value string) attune.Change {
	op := attune.Op{Verb: verb, Key: keyOf(p.Replica, key), Value: []byte(value)}
	cur, err := p.Get(context.Background(), op.Key, nil, false)
	p.must(err)
	c, _ := op.Decide(&cur, index.Epoch, nil)
	return c
}

func (p *prefixed) set(key string) { p.commit(p.decide(attune.Set, key, "1")) }

func (p *prefixed) flush(prefix string) {
	c, err := p.Index.PrefixRule([]byte(prefix))
	p.must(err)
	p.commit(c)
}

// step is one of the Purge, after a new horizon.
func (p *prefixed) step() {
	p.next()
	if p.Index.KeepsTombstones() {
		p.Index.SetCollected(p.next())
		p.Collect(p.Index.Collected(), 1<<30, func(attune.KeyHash, index.Mark, bool) {})
	}
	p.must(p.purge.Step(context.Background()))
}

func (p *prefixed) restarted() *prefixed {
	snap, err := p.Transfer.IndexSnapshot()
	p.must(err)
	defer snap.Close()
	var state bytes.Buffer
	p.must(snap.WriteState(context.Background(), &state))
	q := newPrefixed(p.t, fakestore.NewMemory(), p.Index.KeepsTombstones())
	q.ticks = p.ticks
	p.must(q.Transfer.ReadState(context.Background(), &state))
	if q.Index.Digest() != p.Index.Digest() {
		p.t.Fatal("a restart has changed the digest")
	}
	return q
}

// lists compares the listing and a snapshot with want.
func (p *prefixed) lists(want map[string]string) {
	saved, listed := make(map[string]string), make(map[string]string)
	sv, err := p.Transfer.Save(index.Epoch, 1<<20)
	p.must(err)
	defer sv.Close()
	p.must(sv.Each(context.Background(), func(key []byte, it attune.Item) error {
		saved[string(key)] = string(it.Value)
		return nil
	}))
	p.must(p.Scan(context.Background(), func(key []byte, _ attune.Item) bool {
		listed[string(key)] = want[string(key)]
		return true
	}))
	if !maps.Equal(saved, want) || !maps.Equal(listed, want) || sv.Missing() != 0 {
		p.t.Fatalf("saved %v, %d missing, listed %v, want %v", saved, sv.Missing(), listed, want)
	}
}

func TestSimFlushedPrefixesAgreeWithAMap(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng, model := rand.New(rand.NewPCG(seed, 0)), make(map[string]string)
			p := newPrefixed(t, fakestore.NewMemory(), seed%2 == 0)
			for i := range 3000 {
				key, value := fmt.Sprintf("%05b", rng.IntN(32))[:1+rng.IntN(5)], fmt.Sprint(i)
				var c attune.Change
				switch dice, old := rng.IntN(200), model[key]; {
				case dice < 1:
					p.Flush(p.next())
					clear(model)
				case dice < 3:
					p = p.restarted()
				case dice < 9:
					p.step()
				case dice < 15:
					p.lists(model)
				case dice < 25:
					p.flush(key)
					maps.DeleteFunc(model, func(k, _ string) bool { return strings.HasPrefix(k, key) })
				case dice < 35:
					c = p.decide(attune.Delete, key, "")
					delete(model, key)
				case dice < 70:
					c = p.decide(attune.Touch, key, "")
				case dice < 100:
					c = p.decide(attune.Append, key, value)
					if old != "" {
						model[key] += value
					}
				default:
					c = p.decide(attune.Add, key, value)
					if old == "" {
						model[key] = value
					}
				}
				if !c.None() && !p.commit(c) {
					t.Fatalf("step %d: %+v was not applied", i, c)
				}
				if want, ok := model[key]; ok {
					mustGet(t, p.Replica, keyOf(p.Replica, key), want)
				} else {
					mustMiss(t, p.Replica, keyOf(p.Replica, key))
				}
			}
			p.purge.Remove(context.Background(), p.Dead(index.Epoch, 1<<20, nil)) // of flush_all
			for range 3 {
				p.step()
			}
			p.lists(model)
			if st := p.Stats(); int(st.Items) != len(model) || st.Prefixes+st.Tombstones+st.Evicted != 0 || p.Index.HasPrefixes() {
				t.Errorf("%+v, want %d items and nothing else", st, len(model))
			}
		})
	}
}

func TestAChangeDecidedBeforeTheFlushOfItsPrefixIsNotApplied(t *testing.T) {
	for _, tombs := range []bool{false, true} {
		p := newPrefixed(t, fakestore.NewMemory(), tombs)
		p.set("a1")
		late := []attune.Change{p.decide(attune.Incr, "a1", ""), p.decide(attune.Touch, "a1", ""), *put(keyOf(p.Replica, "a2"), p.next(), "v")}
		p.flush("a")
		for i, c := range late {
			if p.commit(c) {
				t.Errorf("tombstones %v: change %d was applied", tombs, i)
			}
		}
	}
}

func TestATouchThatArrivesAfterThePurgeKeepsTheRule(t *testing.T) {
	p := newPrefixed(t, fakestore.NewMemory(), true)
	p.set("a1")
	touch := p.decide(attune.Touch, "a1", "")
	p.flush("a")
	p.step()
	touch.Stamp(p.next())
	if _, _, applied, _ := p.Merge(&touch, false, 0); !applied {
		t.Fatal("the touch has lost")
	}
	p.step()
	mustMiss(t, p.Replica, touch.Key)
	if !p.Index.HasPrefixes() {
		t.Error("the rule is removed before the peers have the second removal")
	}
	p.step()
	if p.Index.HasPrefixes() || p.Len() != 0 {
		t.Errorf("left: %+v", p.Stats())
	}
}

// scanned is a backend outside the process that lists its keys.
type scanned struct {
	kvadapter.Backend
	kvadapter.Scanner
}

func TestAnItemWithoutAKeyKeepsRulesUntilItIsEvicted(t *testing.T) {
	m := fakestore.NewMemory()
	p := newPrefixed(t, scanned{m, m}, false)
	p.set("a1")
	p.set("b")
	m.Forget(p.Hash([]byte("a1")))
	p.flush("a")
	p.step()
	mustMiss(t, p.Replica, keyOf(p.Replica, "a1"))

	for i := range index.MaxPrefixes - 1 {
		p.flush(fmt.Sprint(i))
	}
	if _, err := p.Index.PrefixRule([]byte("c")); !errors.Is(err, index.ErrPrefixes) {
		t.Fatalf("one more than the limit: %v", err)
	}
	p.flush("a") // it needs no room
	p.step()
	keyless := p.Peek(attune.Key{Hash: p.Hash([]byte("a1"))}, false)
	if keyless.Version == 0 || p.Index.Prefixes() != index.MaxPrefixes {
		t.Fatalf("a peer may have the value, but the item is %+v, and %d rules are left", keyless, p.Index.Prefixes())
	}
	p.purge.Remove(t.Context(), []attune.Change{index.Removal(p.Hash([]byte("a1")), keyless.Version)}) // as a Refill does
	p.step()
	mustMiss(t, p.Replica, keyOf(p.Replica, "a1"))
	mustGet(t, p.Replica, keyOf(p.Replica, "b"), "1")
	if p.Index.HasPrefixes() {
		t.Errorf("%d rules are left", p.Index.Prefixes())
	}
}

func TestRulesAreNotEvicted(t *testing.T) {
	for _, tombs := range []bool{false, true} {
		p := newPrefixed(t, fakestore.NewMemory(), tombs)
		for i := range 500 {
			p.flush(fmt.Sprint(i))
			p.set(fmt.Sprint(i))
		}
		for c, ok := p.Policy.Victim(attune.KeyHash{}); ok; c, ok = p.Policy.Victim(attune.KeyHash{}) {
			p.commit(c)
		}
		if p.Len() != 0 || p.Index.Prefixes() != 500 {
			t.Errorf("tombstones %v: %d items, %d rules", tombs, p.Len(), p.Index.Prefixes())
		}
	}
}

// evictFlushed requires that the next n victims are flushed items, and are not counted as evictions.
func (p *prefixed) evictFlushed(n int, live []string) {
	p.t.Helper()
	for range n {
		c, ok := p.Policy.Victim(attune.KeyHash{})
		if !ok {
			p.t.Fatal("there is no victim")
		}
		p.commit(c)
	}
	for _, key := range live {
		mustGet(p.t, p.Replica, keyOf(p.Replica, key), "1")
	}
	if evictions := p.Stats().Evicted; evictions != 0 {
		p.t.Errorf("%d evictions are counted", evictions)
	}
}

// fill stores n items whose keys have a prefix, and returns the keys.
func (p *prefixed) fill(prefix string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprint(prefix, i))
		p.set(keys[i])
	}
	return keys
}

func TestItemsOfFlushedPrefixesAreTheFirstVictims(t *testing.T) {
	for _, eviction := range []policy.Eviction{policy.Adaptive, policy.LRU, policy.None} {
		for _, n := range []int{20, 2000} { // few items are compared instead of sampled
			for _, tombs := range []bool{false, true} {
				t.Run(fmt.Sprint(eviction, " ", n, " ", tombs), func(t *testing.T) {
					p := newPrefixed(t, fakestore.NewMemory(), tombs)
					p.Policy.SetEviction(eviction)
					live := p.fill("login", n)
					p.fill("page", n)
					p.flush("page")
					live = append(live, p.fill("page-new", n)...)
					p.evictFlushed(n, live)
				})
			}
		}
	}
}

func TestAFlushThatArrivesAfterANewerOneYieldsVictims(t *testing.T) {
	p := newPrefixed(t, fakestore.NewMemory(), true)
	live := p.fill("login", 500)
	p.fill("page", 500)
	late, err := p.Index.PrefixRule([]byte("page"))
	p.must(err)
	late.Stamp(p.next())
	p.flush("other")
	p.Policy.SetEviction(policy.None)
	if _, ok := p.Policy.Victim(attune.KeyHash{}); ok {
		t.Fatal("a live item is proposed")
	}
	p.commit(late)
	p.evictFlushed(500, live)
}

// With tombstones, a rule stays for long after its pass.
func TestAFlushWaitsOnlyForThePauseAfterAPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPrefixed(t, fakestore.NewMemory(), true)
		p.purge.Now = func() int64 { return index.Epoch }
		go p.purge.Run(t.Context(), zap.NewNop())
		leftAfterFlush := func() int {
			synctest.Wait()
			p.fill("page", 10)
			p.flush("page")
			synctest.Wait()
			return p.Len()
		}
		if left := leftAfterFlush(); left != 0 {
			t.Errorf("%d items are left after the first flush", left)
		}
		time.Sleep(5*minPurgePause + time.Millisecond)
		if left := leftAfterFlush(); left != 0 {
			t.Errorf("%d items are left after a flush between two steps", left)
		}
		if leftAfterFlush() == 0 {
			t.Error("a pass follows the last one without a pause")
		}
		time.Sleep(minPurgePause)
		synctest.Wait()
		if p.Len() != 0 {
			t.Errorf("%d items are left after the pause", p.Len())
		}
	})
}

func TestTheFlushOfAPrefixIsOneEventForWatchesThatOverlap(t *testing.T) {
	for watched, want := range map[string]int{"": 1, "a": 1, "abc": 1, "ac": 0} {
		p := newPrefixed(t, fakestore.NewMemory(), watched == "")
		p.set("abc")
		w := NewWatch(watched, 8, p.Replica)
		p.flush("ab")
		p.step()
		p.step()
		if len(w.Events()) != want {
			t.Fatalf("watch of %q: %d events", watched, len(w.Events()))
		}
		for range want {
			if ev := <-w.Events(); ev.Verb != VerbFlush || ev.Key != "ab" {
				t.Errorf("watch of %q: %+v", watched, ev)
			}
		}
	}
}

func BenchmarkFlushPrefix(b *testing.B) {
	for _, items := range []int{1000, 1_000_000} {
		p := newPrefixed(b, fakestore.NewMemory(), false)
		for i := range items {
			p.set(fmt.Sprint("a:", i))
		}
		b.Run(fmt.Sprint(items, " items"), func(b *testing.B) {
			for b.Loop() {
				p.flush("a:")
			}
		})
	}
}

func BenchmarkPeekWithRules(b *testing.B) {
	for _, rules := range []int{0, 1, index.MaxPrefixes} {
		p := newPrefixed(b, fakestore.NewMemory(), false)
		key := keyOf(p.Replica, "user:1234567:name")
		p.set(string(key.Text))
		for i := range rules {
			p.flush(fmt.Sprintf("user:%d:", i))
		}
		b.Run(fmt.Sprint(rules), func(b *testing.B) {
			for b.Loop() {
				p.Peek(key, false)
			}
		})
	}
}
