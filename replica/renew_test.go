package replica

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/kvadapter"
)

// expirer is a backend that notes until when it is to keep each record.
type expirer struct {
	*remote
	now      func() int64 // unix milliseconds
	noting   sync.Mutex   // guards until, renewals and measured
	until    map[attune.KeyHash]int64
	renewals int
	down     bool
	measured kvadapter.Measurement
}

func newExpirer(now func() int64) *expirer {
	return &expirer{remote: &remote{store: newStore()}, now: now, until: map[attune.KeyHash]int64{}}
}

func (k *expirer) Write(ctx context.Context, w *kvadapter.Write) error {
	if k.down {
		return kvadapter.ErrUnavailable
	}
	k.noting.Lock()
	defer k.noting.Unlock()
	switch {
	case w.Key.Text == nil, w.UpTo != 0 && k.recs[w.Key.Hash].Stamp.Version > w.UpTo:
		return nil
	case w.Delete:
		return k.Delete(ctx, w.Key)
	case w.Renew:
		k.renewals++
		if _, there := k.recs[w.Key.Hash]; !there {
			return kvadapter.ErrNotFound
		}
	default:
		if err := k.Put(ctx, w.Key, w.Record); err != nil {
			return err
		}
	}
	k.until[w.Key.Hash] = k.now() + w.Keep.Milliseconds()
	if w.Keep == 0 {
		k.until[w.Key.Hash] = 1 << 62
	}
	return nil
}

func (k *expirer) WriteMulti(ctx context.Context, writes []kvadapter.Write, errs []error) {
	for i := range writes {
		errs[i] = k.Write(ctx, &writes[i])
	}
}

func (k *expirer) Sift(ctx context.Context, wanted func([]byte) bool, fn func([]byte, kvadapter.Stamp, int) bool) error {
	if k.down {
		return kvadapter.ErrUnavailable
	}
	return (&memory{store: k.store}).Scan(ctx, func(key []byte, stamp kvadapter.Stamp, size int) bool {
		return !wanted(key) || fn(key, stamp, size)
	})
}

var _ kvadapter.Managed = (*expirer)(nil)

func (k *expirer) Keys(ctx context.Context, fn func([]byte) bool) error {
	return k.Scan(ctx, func(key []byte, _ kvadapter.Stamp, _ int) bool { return fn(key) })
}

func (k *expirer) Items(context.Context) (int64, error) { return 0, kvadapter.ErrNoStats }

func (k *expirer) Takes(attune.Key, int) error { return nil }

func (k *expirer) Restarts() int64 { return 0 }

func (k *expirer) Scan(ctx context.Context, fn func([]byte, kvadapter.Stamp, int) bool) error {
	return k.Sift(ctx, func([]byte) bool { return true }, fn)
}

func (k *expirer) Measure(context.Context, time.Duration) (kvadapter.Measurement, error) {
	return k.Measured(), nil
}

func (k *expirer) Measured() kvadapter.Measurement {
	k.noting.Lock()
	defer k.noting.Unlock()
	return k.measured
}

func (k *expirer) Cost() kvadapter.Cost {
	return func(key, value int) int64 { return int64(key+value) + overhead }
}

func (k *expirer) Pin() func() { return func() {} }

func (k *expirer) Probe(ctx context.Context, wanted []kvadapter.Expected, errs []error) {
	for i, w := range wanted {
		errs[i] = nil
		if rec, err := k.store.Get(ctx, w.Key, nil); err != nil || rec.Stamp != w.Stamp {
			errs[i] = kvadapter.ErrNotFound
		}
	}
}

// openExpirer opens a replica whose time is *now, in unix milliseconds.
func openExpirer(tombs bool, now *int64) (*Replica, *expirer) {
	k := newExpirer(func() int64 { return *now })
	r := Open(Options{Backend: k, Tombstones: tombs})
	r.SetTime(*now)
	return r, k
}

// unchanged is an item for a change that keeps its bytes.
func unchanged(it attune.Item) attune.Item {
	it.Version, it.Fetched, it.Accessed = 0, false, 0
	return it
}

// take has r apply or merge a change that is stamped now.
func (r *Replica) take(t *testing.T, c *attune.Change, now int64, counter int) {
	t.Helper()
	c.Stamp(attune.Version(entryTime(now)<<timeShift) + attune.Version(counter))
	var applied bool
	var err error
	if r.tombs {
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
			r.SetTime(now)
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
			r.take(t, c, now, i%4096)
			r.renewer.renewAll(t.Context())

			until, is := k.until[key.Hash], r.Peek(key, false).Expires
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
	r.take(t, &attune.Change{Key: key, Item: attune.Item{Value: []byte("v"), Size: 1, Expires: now + 1_800_000}, Prior: attune.AnyVersion}, now, 0)
	for range 3600 {
		now += 1000
		r.SetTime(now)
		it := unchanged(r.Peek(key, false))
		it.Expires = now + 1_800_000
		r.take(t, &attune.Change{Key: key, Item: it, Prior: attune.AnyVersion}, now, 0)
		r.renewer.renewAll(t.Context())
		if until := k.until[key.Hash]; until < now+1_800_000 {
			t.Fatalf("it is kept for %d ms", until-now)
		}
	}
	if k.renewals == 0 || k.renewals > 20 {
		t.Errorf("%d renewals of an item that was touched 3600 times, want 20 at most", k.renewals)
	}
}

// TestRenewalsWaitForTheBackend has a backend that is away while an item is touched, and
// one that restores it.
func TestRenewalsWaitForTheBackend(t *testing.T) {
	now := int64(1_800_000_000_000)
	r, k := openExpirer(true, &now)
	key := keyOf(r, "k")
	r.take(t, &attune.Change{Key: key, Item: attune.Item{Value: []byte("v"), Size: 1, Expires: now + 1000}, Prior: attune.AnyVersion}, now, 0)
	it := unchanged(r.Peek(key, false))
	it.Expires = now + 1_000_000
	k.down = true
	r.take(t, &attune.Change{Key: key, Item: it, Prior: attune.AnyVersion}, now, 1)
	if r.renewer.renewAll(t.Context()) {
		t.Fatal("a backend that is away answered")
	}
	k.down = false
	ctx, cancel := context.WithTimeout(t.Context(), attunetest.Patience)
	defer cancel()
	if !r.renewer.renewAll(ctx) || k.until[key.Hash] < it.Expires {
		t.Errorf("when it is back, it keeps the item for %d ms", k.until[key.Hash]-now)
	}

	k.forget(key.Hash)
	k.until[key.Hash] = 0
	if err := r.Restore(ctx, key, attune.Item{Stored: it.Stored, Value: []byte("v")}); err != nil || k.until[key.Hash] < it.Expires {
		t.Errorf("restored, it is kept for %d ms, %v", k.until[key.Hash]-now, err)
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
		r.take(t, &attune.Change{Key: key, Item: it, Prior: attune.AnyVersion}, now, i)
		keys = append(keys, key)
	}
	now += 10_000
	r.SetTime(now)
	for i, key := range keys {
		if i%4 > 0 {
			k.forget(key.Hash)
		}
	}
	if err := r.auditor.audit(t.Context()); err != nil {
		t.Error(err)
	}
	if lacking, err := r.Lacking(t.Context(), keys); len(lacking) != 0 || err != nil {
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
	r.take(t, &attune.Change{Key: key, Item: attune.Item{Value: []byte("v"), Size: 1, Expires: now + 60_000}, Prior: attune.AnyVersion}, now, 0)
	if it, err := r.Get(t.Context(), key, nil, false); err != nil || it.Live(now) {
		t.Errorf("while the clock is ahead: %+v, %v", it, err)
	}
	r.Free(now, 1)
	if it, err := r.Get(t.Context(), key, nil, false); err != nil || !it.Live(now) || string(it.Value) != "v" {
		t.Errorf("afterwards: %+v, %v", it, err)
	}
}
