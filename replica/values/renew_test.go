package values_test

import (
	"context"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/fakestore"
)

// openExpirer opens a replica whose time is *now, in unix milliseconds.
func openExpirer(tombs bool, now *int64) (*replica.Replica, *fakestore.Expirer) {
	k := fakestore.NewExpirer(func() int64 { return *now })
	r := replica.Open(replica.Options{Backend: k, Tombstones: tombs})
	r.Index.SetTime(*now)
	return r, k
}

// unchanged is an item for a change that keeps its bytes.
func unchanged(it attune.Item) attune.Item {
	it.Version, it.Fetched, it.Accessed = 0, false, 0
	return it
}

// take has r apply or merge a change that is stamped now.
func take(t *testing.T, r *replica.Replica, c *attune.Change, now int64, counter int) {
	t.Helper()
	c.Stamp(attune.Version(index.Time(now)<<timeShift) + attune.Version(counter))
	var applied bool
	var err error
	if r.Index.KeepsTombstones() {
		_, _, applied, err = r.Merge(c, true, 0)
	} else {
		applied, err = r.Apply(c)
	}
	if err == nil {
		err = r.AwaitStored(context.Background(), c)
	}
	if !applied || err != nil {
		t.Fatalf("%+v: applied %t, %v", c, applied, err)
	}
}

// TestBackendKeepsWhatLives writes, touches and invalidates items at random: the
// backend is to keep their bytes at least as long as they live, and not much longer
// than the longest time they ever had.
func TestBackendKeepsWhatLives(t *testing.T) {
	for _, tombs := range []bool{false, true} {
		rng := rand.New(rand.NewPCG(1, 2))
		now := int64(1_800_000_000_000)
		r, k := openExpirer(tombs, &now)
		longest := map[attune.KeyHash]int64{}
		for i := range 5000 {
			now += rng.Int64N(3000)
			r.Index.SetTime(now)
			key := keyOf(r, string(rune('a'+rng.IntN(8))))
			it := r.Peek(key, false)
			ttl := int64(0)
			if rng.IntN(10) > 0 {
				ttl = 1000 << rng.IntN(20)
			}
			expires := now + ttl
			if ttl == 0 {
				expires = 0
			}
			c := &attune.Change{Key: key, Prior: attune.AnyVersion}
			if it.Live(now) && rng.IntN(4) > 0 { // a touch, or another change that keeps the bytes
				c.Item = unchanged(it)
				if rng.IntN(4) > 0 {
					c.Item.Expires = expires
				}
			} else {
				c.Item = attune.Item{Value: []byte("value"), Size: 5, Expires: expires}
				delete(longest, key.Hash)
			}
			take(t, r, c, now, i%4096)
			values.RenewAll(t.Context(), r.Values)

			until, is := k.Until[key.Hash], r.Peek(key, false).Expires
			if is == 0 {
				is = 1 << 61
			}
			longest[key.Hash] = max(longest[key.Hash], is+max((is-now)/2, 8000)+1)
			if until < is || (is < 1<<61 && longest[key.Hash] < 1<<61 && until > longest[key.Hash]) {
				t.Fatalf("tombstones %t, step %d: an item that lives %d ms is kept for %d ms", tombs, i, is-now, until-now)
			}
		}
	}
}

// TestTouchIsRenewedNowAndThen touches an item every second, as a session does.
func TestTouchIsRenewedNowAndThen(t *testing.T) {
	now := int64(1_800_000_000_000)
	r, k := openExpirer(false, &now)
	key := keyOf(r, "session")
	take(t, r, &attune.Change{Key: key, Item: attune.Item{Value: []byte("v"), Size: 1, Expires: now + 1_800_000}, Prior: attune.AnyVersion}, now, 0)
	for range 3600 {
		now += 1000
		r.Index.SetTime(now)
		it := unchanged(r.Peek(key, false))
		it.Expires = now + 1_800_000
		take(t, r, &attune.Change{Key: key, Item: it, Prior: attune.AnyVersion}, now, 0)
		values.RenewAll(t.Context(), r.Values)
		if until := k.Until[key.Hash]; until < now+1_800_000 {
			t.Fatalf("it is kept for %d ms", until-now)
		}
	}
	if k.Renewals == 0 || k.Renewals > 20 {
		t.Errorf("%d renewals of an item that was touched 3600 times, want 20 at most", k.Renewals)
	}
}

// TestRenewalsWaitForTheBackend has a backend that is away while an item is touched, and
// one that restores it.
func TestRenewalsWaitForTheBackend(t *testing.T) {
	now := int64(1_800_000_000_000)
	r, k := openExpirer(true, &now)
	key := keyOf(r, "k")
	take(t, r, &attune.Change{Key: key, Item: attune.Item{Value: []byte("v"), Size: 1, Expires: now + 1000}, Prior: attune.AnyVersion}, now, 0)
	it := unchanged(r.Peek(key, false))
	it.Expires = now + 1_000_000
	k.Down = true
	take(t, r, &attune.Change{Key: key, Item: it, Prior: attune.AnyVersion}, now, 1)
	if values.RenewAll(t.Context(), r.Values) {
		t.Fatal("a backend that is away answered")
	}
	k.Down = false
	ctx, cancel := context.WithTimeout(t.Context(), attunetest.Patience)
	defer cancel()
	if !values.RenewAll(ctx, r.Values) || k.Until[key.Hash] < it.Expires {
		t.Errorf("when it is back, it keeps the item for %d ms", k.Until[key.Hash]-now)
	}

	k.Forget(key.Hash)
	k.Until[key.Hash] = 0
	if err := r.Values.Restore(ctx, key, attune.Item{Stored: it.Stored, Value: []byte("v")}); err != nil || k.Until[key.Hash] < it.Expires {
		t.Errorf("restored, it is kept for %d ms, %v", k.Until[key.Hash]-now, err)
	}
}

func TestDeadServerDisplacesOnlyItsOwnRenewals(t *testing.T) {
	const room, dead, live = 10, 30, 10
	now := int64(1_800_000_000_000)
	r, k := openExpirer(true, &now)
	values.LimitRenewals(r.Values, room)
	k.DownFor = make(map[attune.KeyHash]bool)
	for i := range dead + live {
		key := keyOf(r, strconv.Itoa(i))
		take(t, r, &attune.Change{Key: key, Item: attune.Item{Value: []byte("v"), Size: 1, Expires: now + 1000}, Prior: attune.AnyVersion}, now, 2*i)
		k.DownFor[key.Hash] = i < dead
		it := unchanged(r.Peek(key, false))
		it.Expires = now + 3_600_000
		take(t, r, &attune.Change{Key: key, Item: it, Prior: attune.AnyVersion}, now, 2*i+1)
		values.RenewAll(t.Context(), r.Values)
		if i >= dead && k.Until[key.Hash] < it.Expires {
			t.Fatalf("an item of the healthy server is kept for %d ms", k.Until[key.Hash]-now)
		}
	}
	if dropped := r.Stats().Unrenewed; dropped != dead-room {
		t.Errorf("%d renewals count as dropped, want %d", dropped, dead-room)
	}
}

// TestExpiredItemsAreNotMissed: if the backend drops expired items that the index still names, they
// neither count as lost nor are fetched.
func TestExpiredItemsAreNotMissed(t *testing.T) {
	now := int64(1_800_000_000_000)
	r, k := openExpirer(true, &now)
	var keys []attune.Key
	for i := range 4000 {
		key := keyOf(r, strconv.Itoa(i))
		it := attune.Item{Value: []byte("v"), Size: 1}
		if i%4 > 0 {
			it.Expires = now + 1000
		}
		take(t, r, &attune.Change{Key: key, Item: it, Prior: attune.AnyVersion}, now, i)
		keys = append(keys, key)
	}
	now += 10_000
	r.Index.SetTime(now)
	for i, key := range keys {
		if i%4 > 0 {
			k.Forget(key.Hash)
		}
	}
	if err := values.Audit(t.Context(), r.Values); err != nil {
		t.Error(err)
	}
	if lacking, err := r.Missing.Among(t.Context(), keys); len(lacking) != 0 || err != nil {
		t.Errorf("%d items are lacking, %v", len(lacking), err)
	}
	if it, err := r.Get(t.Context(), keys[1], nil, true); err != nil || it.Live(now) {
		t.Errorf("an item that expired: %+v, %v", it, err)
	}
	if st := r.Stats(); st.Gone != 0 {
		t.Errorf("%d reads found their bytes gone", st.Gone)
	}
}

// An item whose bytes are not looked for any more is expired by any clock, and never an empty value. A clock
// that was ahead for a moment has no effect afterwards.
func TestClockAheadAndBack(t *testing.T) {
	now := int64(1_800_000_000_000)
	r, _ := openExpirer(true, &now)
	r.Free(now+3_600_000, 1)
	key := keyOf(r, "k")
	take(t, r, &attune.Change{Key: key, Item: attune.Item{Value: []byte("v"), Size: 1, Expires: now + 60_000}, Prior: attune.AnyVersion}, now, 0)
	if it, err := r.Get(t.Context(), key, nil, false); err != nil || it.Live(now) {
		t.Errorf("while the clock is ahead: %+v, %v", it, err)
	}
	r.Free(now, 1)
	if it, err := r.Get(t.Context(), key, nil, false); err != nil || !it.Live(now) || string(it.Value) != "v" {
		t.Errorf("afterwards: %+v, %v", it, err)
	}
}
