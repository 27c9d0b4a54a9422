package replica

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/test/fakestore"
)

// Eviction is in LRU order even if a few large items are spread thinly over the segments.
func TestFewItemsAreEvictedInOrder(t *testing.T) {
	r := Open(Options{Backend: fakestore.NewMemory()})
	for i := range 8 {
		mustApply(t, r, put(keyOf(r, fmt.Sprint(i)), attune.Version(i+1), "v"))
		time.Sleep(2 * time.Millisecond) // entries have a resolution of a millisecond
	}
	r.Peek(keyOf(r, "0"), true)
	for _, want := range []int{1, 2, 3, 4, 5, 6, 7, 0} {
		c, ok := r.Policy.Victim(attune.KeyHash{})
		if !ok || c.Key.Hash != r.Hash(fmt.Append(nil, want)) {
			t.Fatalf("item %d was not next", want)
		}
		c.Stamp(100)
		mustApply(t, r, &c)
	}
	if _, ok := r.Policy.Victim(attune.KeyHash{}); ok {
		t.Error("a victim in an empty replica")
	}
}

// For one large value, a leader may select most of the small items before any of them is removed.
func TestLastEligibleItemsAreEvictedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items, last = 1000, 60
		r := Open(Options{Backend: fakestore.NewMemory()})
		left := make(map[attune.KeyHash]bool)
		for i := range items {
			key := keyOf(r, fmt.Sprint(i))
			mustApply(t, r, put(key, attune.Version(i+1), "v"))
			left[key.Hash] = i >= items-last
			time.Sleep(time.Millisecond)
		}
		for want := attune.Version(items - last + 1); want <= items; want++ {
			c, ok := r.Policy.VictimAmong(attune.KeyHash{}, func(h attune.KeyHash) bool { return left[h] })
			if !ok || c.Prior != want {
				t.Fatalf("the victim has version %d, want %d", c.Prior, want)
			}
			left[c.Key.Hash] = false
		}
	})
}

// An initial sync fills one segment after the other.
func TestItemsThatArrivedBySegmentAreEvictedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items = 2000
		r := Open(Options{Backend: fakestore.NewMemory()})
		var bySegment [index.Segments][]attune.Key
		for i := range items {
			key := keyOf(r, fmt.Sprint(i))
			number := key.Hash[0] >> 56
			bySegment[number] = append(bySegment[number], key)
		}
		var version attune.Version
		for _, keys := range bySegment {
			for _, key := range keys {
				version++
				mustApply(t, r, put(key, version, "v"))
			}
			time.Sleep(time.Millisecond)
		}
		for range items / 10 {
			c, ok := r.Policy.Victim(attune.KeyHash{})
			if !ok || c.Prior > items/3 {
				t.Fatalf("the victim is number %d of %d", c.Prior, items)
			}
			version++
			c.Stamp(version)
			mustApply(t, r, &c)
		}
	})
}

func TestVictimPrefersExpiredAndFlushed(t *testing.T) {
	r := Open(Options{Backend: fakestore.NewMemory()})
	var c *attune.Change
	for i := range 10 {
		c = put(keyOf(r, fmt.Sprint(i)), attune.Version(i+1), "v")
		if i == 7 {
			c.Item.Expires = time.Now().Add(-time.Second).UnixMilli()
		}
		mustApply(t, r, c)
	}
	victim, _ := r.Policy.Victim(attune.KeyHash{})
	if victim.Key.Hash != r.Hash([]byte("7")) || victim.Prior != 8 {
		t.Errorf("%+v", victim)
	}
	victim.Stamp(20)
	mustApply(t, r, &victim)
	if st := r.Stats(); st.Expired != 1 || st.ExpiredUnfetched != 1 || st.Evicted != 0 {
		t.Errorf("%+v", st)
	}
}

func TestMemoryIsGivenBack(t *testing.T) {
	mem := fakestore.NewMemory()
	r := Open(Options{Backend: mem})
	empty := r.Stats().IndexBytes
	if empty > 1<<20 {
		t.Errorf("an empty index takes %d bytes", empty)
	}
	const n = 100_000
	var v attune.Version
	for i := range n {
		v++
		mustApply(t, r, put(keyOf(r, fmt.Sprint(i)), v, ""))
	}
	full := r.Stats().IndexBytes
	t.Logf("%.1f bytes of index per item", float64(full-empty)/n)
	if per := (full - empty) / n; per > 84 {
		t.Errorf("%d bytes of index per item", per)
	}
	for {
		c, ok := r.Policy.Victim(attune.KeyHash{})
		if !ok {
			break
		}
		v++
		c.Stamp(v)
		mustApply(t, r, &c)
	}
	st := r.Stats()
	// One page per segment stays, and buckets within a factor.
	if st.IndexBytes > empty+index.Segments*(8<<10)+1<<20 || st.Items != 0 || st.Bytes != 0 || mem.Bytes != 0 || st.Evicted != n {
		t.Errorf("%+v, %d bytes used, empty was %d", st, mem.Bytes, empty)
	}
	var sum int64
	for i := range index.Segments {
		sum += r.Index.SegmentAt(i).Memory() - private(r.Index.SegmentAt(i), "counted").Int()
	}
	if sum != 0 {
		t.Errorf("the account is off by %d", sum)
	}
}

// One round of the sweep proposes exactly the expired and flushed items, for any step size, also if
// they are removed meanwhile.
func TestSweepMeetsEverything(t *testing.T) {
	now := time.Now().UnixMilli()
	for _, step := range []int{1, 7, 100, 100_000} {
		r := Open(Options{Backend: fakestore.NewMemory()})
		const n = 3000
		want := 0
		for i := range n {
			c := put(keyOf(r, fmt.Sprint(i)), attune.Version(i+1), "v")
			switch i % 3 {
			case 0:
				c.Item.Expires = now - 1
			case 1:
				c.Item.Expires = now + 60_000
			}
			if i < 100 || i%3 == 0 {
				want++
			}
			mustApply(t, r, c)
		}
		r.Flush(100)
		v, found := attune.Version(n+1), 0
		for looked := 0; looked < 2*n; looked += step {
			for _, c := range r.Dead(now, step, nil) {
				found++
				v++
				c.Stamp(v)
				mustApply(t, r, &c)
			}
		}
		if st := r.Stats(); found != want || st.Items != int64(n-want) || st.Expired != int64(want) || st.Evicted != 0 {
			t.Errorf("steps of %d: found %d of %d, %+v", step, found, want, st)
		}
	}
	if got := Open(Options{Backend: fakestore.NewMemory()}).Dead(now, 1000, nil); len(got) != 0 {
		t.Error("a removal was proposed in an empty index")
	}
}

func TestFits(t *testing.T) {
	limited := Open(Options{Backend: fakestore.NewMemory(), MemoryLimit: 1000})
	if limited.Values.Fits(1001) || !limited.Values.Fits(900) {
		t.Error("the limit is 1000")
	}
	if !Open(Options{Backend: fakestore.NewMemory()}).Values.Fits(1 << 40) {
		t.Error("there is no limit")
	}
	if !Open(Options{Backend: &fakestore.Remote{Store: fakestore.NewStore()}, MemoryLimit: 1000}).Values.Fits(1 << 40) {
		t.Error("the bytes are in an external backend")
	}
}

// nothing is a memory that costs nothing, to measure the index alone.
type nothing struct{ *fakestore.Memory }

func (n nothing) Attach(kvadapter.Index) kvadapter.Records { return n }

func (nothing) Write(*kvadapter.Handle, attune.Key, kvadapter.Record) error { return nil }

func benchmarkKeys(b *testing.B, n int) (*Replica, []attune.Key) {
	r := Open(Options{Backend: nothing{fakestore.NewMemory()}})
	keys := make([]attune.Key, n)
	for i := range keys {
		keys[i] = keyOf(r, fmt.Sprintf("key:%07d", i))
		mustApply(b, r, put(keys[i], attune.Version(i+1), ""))
	}
	b.ReportAllocs()
	b.ResetTimer()
	return r, keys
}

func BenchmarkPeek(b *testing.B) {
	r, keys := benchmarkKeys(b, 1_000_000)
	i := 0
	for b.Loop() {
		r.Peek(keys[i], true)
		i += 7919
		if i >= len(keys) {
			i -= len(keys)
		}
	}
	b.ReportMetric(float64(r.Stats().IndexBytes)/float64(len(keys)), "B/entry")
}

func BenchmarkApply(b *testing.B) {
	r, keys := benchmarkKeys(b, 1_000_000)
	v := attune.Version(len(keys))
	c := attune.Change{Prior: attune.AnyVersion}
	i := 0
	for b.Loop() {
		v++
		c.Key, c.Item = keys[i], attune.Item{}
		c.Stamp(v)
		_, _ = r.Apply(&c)
		i += 7919
		if i >= len(keys) {
			i -= len(keys)
		}
	}
}

// Evict and insert, as a full cache does for every new item.
func BenchmarkVictim(b *testing.B) {
	r, keys := benchmarkKeys(b, 1_000_000)
	v := attune.Version(len(keys))
	for b.Loop() {
		victim, _ := r.Policy.Victim(attune.KeyHash{})
		key := attune.Key{Hash: victim.Key.Hash, Text: keys[0].Text}
		v++
		victim.Stamp(v)
		_, _ = r.Apply(&victim)
		v++
		c := attune.Change{Key: key, Prior: attune.AnyVersion}
		c.Stamp(v)
		_, _ = r.Apply(&c)
	}
}

func BenchmarkDead(b *testing.B) {
	r, keys := benchmarkKeys(b, 1_000_000)
	now := time.Now().UnixMilli()
	for b.Loop() {
		r.Dead(now, len(keys), nil)
	}
}

// bounded is a backend that takes so many bytes.
type bounded struct {
	*fakestore.Expirer
	most int
}

func (b *bounded) Takes(_ attune.Key, size int) error {
	if size > b.most {
		return kvadapter.ErrTooLarge
	}
	return nil
}

func TestTakes(t *testing.T) {
	r := Open(Options{Backend: &bounded{Expirer: fakestore.NewExpirer(nil), most: 10}})
	if err := r.Values.Takes(attune.Key{}, 11); !errors.Is(err, kvadapter.ErrTooLarge) {
		t.Error(err)
	}
	if err := errors.Join(r.Values.Takes(attune.Key{}, 10), Open(Options{Backend: fakestore.NewMemory()}).Values.Takes(attune.Key{}, 1<<40)); err != nil {
		t.Error(err)
	}
}

// Victim finds every live item among any number of tombstones, and reports when there is none. It
// frees expired items itself.
func TestVictimAmongTombstones(t *testing.T) {
	const fewEntries = 32 * index.Segments // a smaller index is searched whole
	for _, dead := range []int{0, 500, 2 * fewEntries} {
		for _, live := range []int{0, 3, 300, 2000} {
			r := gossiping(fakestore.NewMemory())
			for i := range live + dead {
				text := fmt.Sprint(i)
				mustMerge(t, r, *put(keyOf(r, text), at(10, i), "value"))
				if i >= live {
					mustMerge(t, r, lost(r, text, at(10, i)))
				}
			}
			c := *put(keyOf(r, "old"), at(10, live+dead), "value")
			c.Item.Expires = since2020(20)
			mustMerge(t, r, c)
			r.Free(since2020(20), 0) // the time is known, no more
			seen := map[attune.KeyHash]bool{}
			for {
				c, ok := r.Policy.Victim(keyOf(r, "0").Hash)
				if !ok {
					break
				}
				if seen[c.Key.Hash] || c.Key.Hash == keyOf(r, "old").Hash {
					t.Fatalf("victim %+v", c)
				}
				seen[c.Key.Hash] = true
				if _, _, applied, _ := r.Merge(&c, true, 0); !applied {
					t.Fatalf("%+v was not applied", c)
				}
			}
			st := r.Stats()
			if want := max(live-1, 0); len(seen) != want || st.Items != int64(min(live, 1)) || st.Evicted != int64(want+dead) || st.Expired != 1 {
				t.Errorf("%d live of %d: %d victims; %+v", live, live+dead, len(seen), st)
			}
			audit(t, r)
		}
	}
}

// The horizon may arrive from a peer before the sweep has learned the time.
func TestVictimFreesItemsThatExpiredBeforeTheHorizon(t *testing.T) {
	r := gossiping(fakestore.NewMemory())
	for i := range 2000 {
		c := *put(keyOf(r, fmt.Sprint(i)), at(10, i), "value")
		c.Item.Expires = since2020(20)
		mustMerge(t, r, c)
	}
	r.Index.SetCollected(at(30, 0))
	for range 2000 {
		c, ok := r.Policy.Victim(attune.KeyHash{})
		if !ok {
			continue
		}
		if _, _, applied, _ := r.Merge(&c, true, 0); !applied {
			t.Fatalf("%+v was not applied", c)
		}
	}
	if r.Len() != 0 {
		t.Errorf("%d items are left", r.Len())
	}
}

// A few items are evicted in LRU order among any number of tombstones.
func TestFewAmongTombstonesGoInOrder(t *testing.T) {
	r := gossiping(fakestore.NewMemory())
	for i := range 3000 {
		text := fmt.Sprint("dead", i)
		mustMerge(t, r, deletion(r, text, at(1, i)))
	}
	for i := range 5 {
		mustMerge(t, r, *put(keyOf(r, fmt.Sprint(i)), at(2, i), "v"))
	}
	for _, i := range []int{3, 0, 4, 1, 2} {
		time.Sleep(2 * time.Millisecond)
		r.Peek(keyOf(r, fmt.Sprint(i)), true)
	}
	for _, i := range []int{3, 0, 4, 1, 2} {
		c, _ := r.Policy.Victim(attune.KeyHash{})
		if c.Key.Hash != keyOf(r, fmt.Sprint(i)).Hash {
			t.Fatalf("%d was not the next victim", i)
		}
		mustMerge(t, r, c)
	}
}
