package values_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/fakestore"
)

// openHot is a replica with a cache of hot values over a backend that counts. The
// cache takes in no more than one that was full.
func openHot(bytes int64) (*replica.Replica, *fakestore.Remote) {
	b := &fakestore.Remote{Store: fakestore.NewStore()}
	return choosy(replica.Open(replica.Options{Backend: b, Gen: 1, HotCache: bytes})), b
}

func choosy(r *replica.Replica) *replica.Replica {
	if h := r.Values.Hot(); h != nil {
		h.SetFull()
	}
	return r
}

func TestEveryValueIsHotWhileThereIsSpace(t *testing.T) {
	const bound = 100 * (100 + values.HotOverhead)
	b := &fakestore.Remote{Store: fakestore.NewStore()}
	r := replica.Open(replica.Options{Backend: b, Gen: 1, HotCache: bound})
	value := strings.Repeat("v", 100)
	var v attune.Version
	// asked writes n keys, and is how often the backend was asked when each is read.
	asked := func(n int) (asked int64) {
		for range n {
			v++
			key := keyOf(r, fmt.Sprint(v))
			mustApply(t, r, put(key, v, value))
			asked += readVia(b, t, r, key, value)
		}
		return asked
	}
	if n := asked(90); n != 0 {
		t.Errorf("%d of 90 values were not hot from the start", n)
	}
	asked(90)
	if n := asked(90); n != 90 || r.Stats().HotEvicted == 0 {
		t.Errorf("full, %d of 90 values read once were not hot; %d evicted", n, r.Stats().HotEvicted)
	}
	r.Resize(0, 10*bound)
	if n := asked(90); n != 0 {
		t.Errorf("larger, %d of 90 values were not hot", n)
	}
	// Nor need it have been written here while the cache was there.
	r.Resize(0, 0)
	v++
	key := keyOf(r, "before")
	mustApply(t, r, put(key, v, value))
	r.Resize(0, bound)
	for i, want := range []int64{1, 0} {
		if got := readVia(b, t, r, key, value); got != want {
			t.Errorf("read %d asked the backend %d times, want %d", i+1, got, want)
		}
	}
}

// readVia reads a key, as a client does, and reports how often the backend was asked.
func readVia(f *fakestore.Remote, t testing.TB, r *replica.Replica, key attune.Key, want string) (asked int64) {
	t.Helper()
	before := f.Gets.Load() + f.Multis.Load()
	it, err := r.Get(context.Background(), key, nil, true)
	if err != nil || string(it.Value) != want {
		t.Fatalf("%s = %.40q, %v, want %.40q", key.Text, it.Value, err, want)
	}
	return f.Gets.Load() + f.Multis.Load() - before
}

func TestValueReadAgainIsHot(t *testing.T) {
	r, b := openHot(1 << 20)
	key := keyOf(r, "k")
	mustApply(t, r, put(key, 1, "one"))
	for i, want := range []int64{1, 1, 0, 0} {
		if got := readVia(b, t, r, key, "one"); got != want {
			t.Errorf("read %d asked the backend %d times, want %d", i+1, got, want)
		}
	}
	// What replaces it is hot by being written; a value never read is not.
	mustApply(t, r, put(key, 2, "two"))
	if readVia(b, t, r, key, "two") != 0 {
		t.Error("the value that replaced a hot one is not")
	}
	cold := keyOf(r, "cold")
	mustApply(t, r, put(cold, 3, "cold"))
	// Reads that are no use, such as those of an export, change nothing.
	for range 3 {
		mustGet(t, r, cold, "cold")
	}
	if readVia(b, t, r, cold, "cold") != 1 {
		t.Error("what no client had read was hot")
	}
	if st := r.Stats(); st.HotHits != 3 || st.HotMisses != 6 || st.HotBytes == 0 || st.HotEvicted != 0 {
		t.Errorf("%+v", st)
	}
}

// Evictions skip the lookup of items that are not cached, but not of those that were read, or written while there was space.
func TestEvictedItemsLeaveAFullHotCache(t *testing.T) {
	const items = 200
	servers := fakestore.NewExpirer(func() int64 { return 0 })
	r := replica.Open(replica.Options{Backend: servers, Gen: 1, HotCache: items / 2 * (100 + values.HotOverhead)})
	defer r.Queue().Close()
	now := func() attune.Version {
		time.Sleep(time.Millisecond)
		return index.VersionAt(index.Time(time.Now().UnixMilli()))
	}
	for i := range items {
		mustApply(t, r, put(keyOf(r, fmt.Sprint(i)), now(), strings.Repeat("v", 100)))
	}
	for range 3 {
		if _, err := r.Get(t.Context(), keyOf(r, fmt.Sprint(items-1)), nil, true); err != nil {
			t.Fatal(err)
		}
	}
	full := r.Stats()
	for i := range items {
		key := keyOf(r, fmt.Sprint(i))
		eviction := index.Removal(key.Hash, r.Peek(key, false).Version)
		eviction.Stamp(now())
		mustApply(t, r, &eviction)
	}
	if err := r.Queue().Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.Queue().Close() // waits for the last batch to end
	if left := r.Stats().HotBytes; full.HotEvicted == 0 || full.HotBytes == 0 || left != 0 {
		t.Errorf("%d of %d bytes are left in a cache that has evicted %d values", left, full.HotBytes, full.HotEvicted)
	}
}

// A touch moves no bytes, so they stay hot under their own version.
func TestTouchedValueStaysHot(t *testing.T) {
	r, b := openHot(1 << 20)
	key := keyOf(r, "k")
	mustApply(t, r, put(key, 1, "one"))
	readVia(b, t, r, key, "one")
	readVia(b, t, r, key, "one")
	it := r.Peek(key, false)
	it.Version, it.Expires = 2, index.Epoch+1000
	mustApply(t, r, &attune.Change{Key: key, Item: it, Prior: 1})
	if readVia(b, t, r, key, "one") != 0 {
		t.Error("a touch made the value cold")
	}
	if it := r.Peek(key, false); it.Version != 2 || it.Expires != index.Epoch+1000 {
		t.Errorf("the index has %+v", it)
	}
}

// The index determines the result, whatever the cache has.
func TestHotBytesOfAnotherVersionAreNoAnswer(t *testing.T) {
	one := kvadapter.Record{Stamp: kvadapter.Stamp{Gen: 1, Version: 1}, Value: []byte("one")}
	for name, become := range map[string]func(r *replica.Replica, key attune.Key) (want string){
		"overwritten": func(r *replica.Replica, key attune.Key) string {
			mustApply(t, r, put(key, 2, "two"))
			return "two"
		},
		"deleted": func(r *replica.Replica, key attune.Key) string {
			mustApply(t, r, &attune.Change{Key: key, Item: attune.Item{Deleted: true, Version: 2}, Prior: attune.AnyVersion})
			return ""
		},
		"deleted and written": func(r *replica.Replica, key attune.Key) string {
			mustApply(t, r, &attune.Change{Key: key, Item: attune.Item{Deleted: true, Version: 2}, Prior: attune.AnyVersion})
			mustApply(t, r, put(key, 3, "tri"))
			return "tri"
		},
		"evicted": func(r *replica.Replica, key attune.Key) string {
			mustApply(t, r, &attune.Change{Key: attune.Key{Hash: key.Hash}, Item: attune.Item{Deleted: true, Version: 2}, Prior: 1})
			return ""
		},
		"flushed": func(r *replica.Replica, _ attune.Key) string {
			r.Flush(1)
			return ""
		},
		"flushed and written": func(r *replica.Replica, key attune.Key) string {
			r.Flush(1)
			mustApply(t, r, put(key, 2, "two"))
			return "two"
		},
		"installed from a peer": func(r *replica.Replica, key attune.Key) string {
			mustInstall(t, r, snapshot(t, replica.Open(replica.Options{Backend: fakestore.NewMemory(), Gen: 1})))
			return ""
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, b := openHot(1 << 20)
			key := keyOf(r, "k")
			mustApply(t, r, put(key, 1, "one"))
			readVia(b, t, r, key, "one")
			readVia(b, t, r, key, "one")
			want := become(r, key)
			// A reader that was slow adds what it found long ago.
			r.Values.Hot().Add(key.Hash, one)
			for range 3 {
				readVia(b, t, r, key, want)
			}
		})
	}
}

func TestHotBytesOfAnotherGenerationOrSizeAreNoAnswer(t *testing.T) {
	for _, rec := range []kvadapter.Record{
		{Stamp: kvadapter.Stamp{Gen: 2, Version: 1}, Value: []byte("ONE")},
		{Stamp: kvadapter.Stamp{Gen: 1, Version: 1}, Value: []byte("one and more")},
	} {
		r, b := openHot(1 << 20)
		key := keyOf(r, "k")
		mustApply(t, r, put(key, 1, "one"))
		r.Values.Hot().Add(key.Hash, rec)
		if readVia(b, t, r, key, "one") != 1 {
			t.Errorf("%v: the backend was not asked", rec)
		}
	}
}

func TestHotCacheKeepsItsBound(t *testing.T) {
	const bound = 256 << 10
	r, b := openHot(bound)
	large := strings.Repeat("x", bound/values.HotShare+1)
	var keys []attune.Key
	v := attune.Version(0)
	for i := range 5000 {
		key := keyOf(r, fmt.Sprint(i))
		keys = append(keys, key)
		v++
		mustApply(t, r, put(key, v, strings.Repeat("v", 100)))
	}
	for range 3 {
		for _, key := range keys {
			readVia(b, t, r, key, strings.Repeat("v", 100))
			if st := r.Values.Hot().Size(); st > bound {
				t.Fatalf("%d bytes, want %d at most", st, bound)
			}
		}
	}
	st := r.Stats()
	if st.HotEvicted == 0 || st.HotBytes < bound*9/10 {
		t.Errorf("%d bytes of %d, %d evicted", st.HotBytes, bound, st.HotEvicted)
	}
	// A value over the share of one is never in, also if a shorter one was.
	key := keyOf(r, "large")
	for _, value := range []string{"short", large} {
		v++
		mustApply(t, r, put(key, v, value))
		for range 3 {
			readVia(b, t, r, key, value)
		}
	}
	if readVia(b, t, r, key, large) != 1 {
		t.Error("a value of more than its share is hot")
	}
	if _, kept := r.Values.Hot().Get(key.Hash); kept {
		t.Error("the bytes it replaced are kept")
	}
}

// The keys in use stay when others are read once or twice in passing.
func TestScanDoesNotDisplaceTheHot(t *testing.T) {
	r, b := openHot(100 * (100 + values.HotOverhead))
	value := strings.Repeat("v", 100)
	var v attune.Version
	set := func(text string) attune.Key {
		v++
		key := keyOf(r, text)
		mustApply(t, r, put(key, v, value))
		return key
	}
	var used []attune.Key
	for i := range 50 {
		used = append(used, set(fmt.Sprint("used", i)))
	}
	for range 20 {
		for _, key := range used {
			readVia(b, t, r, key, value)
		}
	}
	asked := int64(0)
	for i := range 5000 {
		passing := set(fmt.Sprint("passing", i))
		readVia(b, t, r, passing, value)
		readVia(b, t, r, passing, value)
		asked += readVia(b, t, r, used[rand.N(len(used))], value)
	}
	if asked > 500 {
		t.Errorf("%d of 5000 reads of 50 hot keys asked the backend", asked)
	}
}

func TestLargeHotValueIsShared(t *testing.T) {
	r, b := openHot(16 << 20)
	key := keyOf(r, "k")
	value := bytes.Repeat([]byte("L"), kvadapter.Large)
	mustApply(t, r, put(key, 1, string(value)))
	readVia(b, t, r, key, string(value))
	readVia(b, t, r, key, string(value))
	buf := make([]byte, 0, 2*kvadapter.Large)
	one, _ := r.Get(context.Background(), key, buf, true)
	two, _ := r.Get(context.Background(), key, buf, true)
	if &one.Value[0] != &two.Value[0] || &one.Value[0] == &buf[:1][0] {
		t.Error("a large value was copied")
	}
}

func TestHotReadsDoNotAllocate(t *testing.T) {
	r, b := openHot(1 << 20)
	key := keyOf(r, "k")
	mustApply(t, r, put(key, 1, "one"))
	readVia(b, t, r, key, "one")
	readVia(b, t, r, key, "one")
	buf := make([]byte, 0, 64)
	var got replica.Got
	ctx := context.Background()
	for name, read := range map[string]func(){
		"Get": func() { _, _ = r.Get(ctx, key, buf, true) },
		"Here": func() {
			if _, ok, _ := r.TryGet(key, &got, true); !ok {
				t.Fatal("not hot")
			}
		},
	} {
		if n := testing.AllocsPerRun(1000, read); math.Round(n) != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}

// An item counts as read only after its fetch, and a fetched value is used only while the index names
// it.
func TestTryGetReturnsTheIndexedVersion(t *testing.T) {
	r, b := openHot(1 << 20)
	ctx := context.Background()
	key := keyOf(r, "k")
	here := func(got *replica.Got, wantOK bool, want string, wantErr error) {
		t.Helper()
		if it, ok, err := r.TryGet(key, got, true); ok != wantOK || string(it.Value) != want || !errors.Is(err, wantErr) {
			t.Fatalf("%+v, %v, %v, want %q, %v, %v", it, ok, err, want, wantOK, wantErr)
		}
	}
	bring := func() *replica.Got {
		t.Helper()
		got := new(replica.Got)
		if !r.NeedsFetch(key, got) {
			t.Fatal("nothing to fetch")
		}
		for _, found := range r.Queue().Fetch(ctx, []attune.Key{key}, []int{got.Size}) {
			got.Record, got.Err = found.Record, found.Err
		}
		return got
	}
	here(new(replica.Got), true, "", nil) // absent
	mustApply(t, r, put(key, 1, "one"))
	here(new(replica.Got), false, "", nil)
	if r.Peek(key, false).Fetched {
		t.Error("counted as read")
	}
	one := bring()
	if one.Size != 3 {
		t.Errorf("asked for %d bytes", one.Size)
	}
	mustApply(t, r, put(key, 2, "two"))
	here(one, false, "", nil) // it was written meanwhile
	two := bring()
	here(two, true, "two", nil)
	here(two, true, "two", nil)
	if r.NeedsFetch(key, new(replica.Got)) {
		t.Error("read twice and not hot")
	}
	mustApply(t, r, put(key, 3, "new")) // replaces the cached value
	here(two, true, "new", nil)
	r.Values.Hot().Drop(key.Hash)
	b.Forget(key.Hash)
	here(bring(), true, "", replica.ErrMissing)
	failed := new(replica.Got)
	r.NeedsFetch(key, failed)
	failed.Err = kvadapter.ErrUnavailable
	here(failed, true, "", kvadapter.ErrUnavailable)
	// Queued bytes are here at once.
	c := put(key, 4, "staged")
	if applied, err := r.Apply(c); !applied || err != nil {
		t.Fatal(applied, err)
	}
	here(new(replica.Got), true, "staged", nil)
	if err := r.AwaitStored(ctx, c); err != nil {
		t.Fatal(err)
	}
}

func TestHotCacheCountsWhatTheHeapRoundsUp(t *testing.T) {
	for size, allocated := range map[int]int64{1025: 1152, 33_000: 40 << 10} {
		h := values.NewHot(8 << 20)
		h.Add(attune.KeyHash{1}, kvadapter.Record{Value: make([]byte, size)})
		if got := h.Size(); got != allocated+values.HotOverhead {
			t.Errorf("a value of %d bytes counts as %d", size, got)
		}
	}
}

// The hot cache can grow and shrink with its contents, and be enabled and disabled.
func TestResize(t *testing.T) {
	r, _ := openHot(8 << 20)
	key := func(i int) attune.KeyHash { return attune.KeyHash{uint64(i), 1} }
	for i := range 64 {
		r.Values.Hot().Add(key(i), kvadapter.Record{Value: make([]byte, 64<<10)})
	}
	before := r.Stats().HotBytes
	if before < 2<<20 {
		t.Fatalf("%d bytes are hot, want some MiB", before)
	}
	r.Resize(0, 16<<20)
	if got := r.Stats().HotBytes; got != before {
		t.Errorf("larger, it has %d bytes, and had %d", got, before)
	}
	r.Resize(0, 1<<20)
	if got := r.Stats().HotBytes; got > 1<<20 {
		t.Errorf("smaller, it has %d bytes", got)
	}
	r.Values.Hot().Add(key(100), kvadapter.Record{Value: make([]byte, 64<<10)}) // more than its share
	if _, ok := r.Values.Hot().Get(key(100)); ok {
		t.Error("the share of one value has not changed")
	}
	r.Resize(0, 0)
	if got := r.Stats().HotBytes; got != 0 || r.Values.Hot() != nil {
		t.Errorf("none, it has %d bytes", got)
	}
	r.Resize(1<<20, 1<<20)
	if r.Values.Hot() == nil || r.Stats().Limit != 1<<20 {
		t.Error("it did not come back")
	}
}
