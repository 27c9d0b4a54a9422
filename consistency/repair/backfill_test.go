package repair_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// same gives all peers n items, and returns their keys.
func same(t testing.TB, all []*peer, n int) (keys []string) {
	t.Helper()
	for i := range n {
		key := fmt.Sprint("k", i)
		for _, p := range all {
			p.put(t, key, attune.Version(i+1), strings.Repeat("v", i))
		}
		keys = append(keys, key)
	}
	return keys
}

// runBackfill runs the backfill of p until the test ends.
func (p *peer) runBackfill(t *testing.T) {
	var running sync.WaitGroup
	running.Go(func() { p.filler.Run(t.Context(), 0, p.fetcher, nil) })
	t.Cleanup(running.Wait)
}

// TestAPassFetchesWhatTheStoreLacksAndNothingElse: no values that are present, overwritten, deleted
// or unknown to this replica.
func TestAPassFetchesWhatTheStoreLacksAndNothingElse(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		all := peers(t, 2)
		a, b := all[0], all[1]
		keys := same(t, all, 2100) // more than a batch
		lost := keys[:500]
		for _, key := range lost {
			a.store.forget(key)
		}
		a.put(t, "newer", 9, "nine")
		a.store.forget("newer")
		b.put(t, "newer", 8, "eight")
		a.put(t, "dead", 1, "x")
		a.applied(t, attune.Change{Key: a.key("dead"), Prior: 1, Item: attune.Item{Deleted: true}}, 2)
		a.store.forget("dead")
		b.put(t, "dead", 1, "x")
		b.put(t, "unheard", 1, "x")

		if err := a.filler.Pass(within(t)); err != nil {
			t.Fatal(err)
		}
		for i, key := range lost {
			if got, err := a.get(t, key); err != nil || len(got) != i {
				t.Fatalf("%s: %d bytes, %v", key, len(got), err)
			}
		}
		for _, key := range []string{"newer", "dead", "unheard"} {
			if a.store.has(key) != 0 {
				t.Errorf("the backend has %s now", key)
			}
		}
		for _, key := range keys[500:] {
			if n := len(a.store.puts[key]); n != 1 {
				t.Errorf("%s, which was there, was put %d times", key, n)
			}
		}
		st := a.filler.Status()
		if st.Fetched != int64(len(lost)) || st.Lacking != int64(len(lost))+1 || st.Passes != 1 || st.From != "" || (st.Looked != 2102 && st.Looked != 2103) {
			t.Errorf("status %+v", st)
		}
	})
}

// TestBackfillUsesAPeerThatCanList: a peer whose store is out of order cannot.
func TestBackfillUsesAPeerThatCanList(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		all := peers(t, 3, 2)
		a, b := all[0], all[1]
		same(t, all, 3)
		a.store.forget("k1")
		no := func(_ context.Context, verb, _ string) error {
			if verb == "scan" {
				return kvadapter.ErrUnavailable
			}
			return nil
		}
		b.store.before = no
		if err := a.filler.Pass(within(t)); err == nil {
			t.Error("no error, though no peer could list its keys")
		}
		b.store.before = func(context.Context, string, string) error { return nil }
		if err := a.filler.Pass(within(t)); err != nil {
			t.Error(err)
		}
		if a.store.has("k1") != 2 {
			t.Error("k1 was not fetched")
		}
		// Nothing is fetched while the local backend does not respond to the check for missing values.
		a.store.forget("k1")
		a.store.before = func(_ context.Context, verb, _ string) error {
			if verb == "get" {
				return kvadapter.ErrUnavailable
			}
			return nil
		}
		if err := a.filler.Pass(within(t)); !errors.Is(err, kvadapter.ErrUnavailable) {
			t.Errorf("with the backend here out of order: %v", err)
		}
	})
}

// TestADamagedStoreIsFilledUnasked, even if the loss is below the threshold, and from all peers: one
// may have values that another lacks.
func TestADamagedStoreIsFilledUnasked(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		all := peers(t, 3)
		a, b := all[0], all[1]
		keys := same(t, all, 100)
		a.runBackfill(t)
		for range 2 {
			for i, key := range keys[:10] {
				a.store.forget(key)
				if i%2 == 0 {
					b.store.forget(key)
				}
			}
			a.store.damages.Add(1)
			attunetest.Eventually(t, "all is there again", func() bool {
				for _, key := range keys {
					if a.store.has(key) == 0 {
						return false
					}
				}
				return true
			})
		}
		passes := a.filler.Status().Passes
		time.Sleep(time.Minute)
		if n := a.filler.Status().Passes; n > passes+2 {
			t.Errorf("%d passes more, of a backend that lacks nothing", n-passes)
		}
	})
}

// TestTransfersShareTheRate, and lose nothing.
func TestTransfersShareTheRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		src := bytes.Repeat([]byte("0123456789"), 10_000)
		var l budget.Limiter
		l.SetRate(100_000)
		began := time.Now()
		var reading sync.WaitGroup
		for range 4 {
			reading.Go(func() {
				if got, err := io.ReadAll(l.Reader(t.Context(), bytes.NewReader(src))); err != nil || !bytes.Equal(got, src) {
					t.Errorf("%d bytes, %v", len(got), err)
				}
			})
		}
		reading.Wait()
		if took := time.Since(began).Round(100 * time.Millisecond); took != 4*time.Second {
			t.Errorf("400 kB at 100 kB/s took %v", took)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := io.ReadAll(l.Reader(ctx, bytes.NewReader(src))); !errors.Is(err, context.Canceled) {
			t.Errorf("read went on: %v", err)
		}
	})
}

// withOutdatedRecords returns two peers. The backend of the first has older versions of keys than its index, which
// names version 1000 for the first key, and so on.
func withOutdatedRecords(t *testing.T) (a, b *peer, keys []string) {
	all := peersOf(t, func() node {
		s := newStore()
		return node{replica.Open(replica.Options{Backend: s, Tombstones: true}), s}
	}, 2)
	a, b = all[0], all[1]
	merge := func(p *peer, key attune.Key, version attune.Version, value []byte) {
		change := attune.Change{Key: key, Prior: attune.AnyVersion, Item: attune.Item{Value: value, Size: 3}}
		change.Stamp(version)
		_, _, applied, err := p.Merge(&change, false, 0)
		if err := errors.Join(err, p.AwaitStored(t.Context(), &change)); !applied || err != nil {
			t.Fatalf("version %d was not merged: %v", version, err)
		}
	}
	for i := range 100 {
		key := a.key(fmt.Sprint("k", i))
		merge(a, key, attune.Version(1+i), []byte("old"))
		merge(b, key, attune.Version(1000+i), []byte("new"))
		merge(a, attune.Key{Hash: key.Hash}, attune.Version(1000+i), nil)
		keys = append(keys, string(key.Text))
	}
	return a, b, keys
}

// No count shows a record of an older version.
func TestItemsThatCameWithoutValuesAreChecked(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, _, keys := withOutdatedRecords(t)
		a.runBackfill(t)
		attunetest.Eventually(t, "the check has ended", func() bool { return !a.filler.Status().Pending })
		for i, key := range keys {
			if has := a.store.has(key); has != attune.Version(1000+i) {
				t.Errorf("the backend has version %d of %s", has, key)
			}
		}
	})
}

// If no peer can list its keys, outdated records are left to read repair: else the backfill would be blocked for ever.
func TestCheckEndsIfNoPeerCanList(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b, _ := withOutdatedRecords(t)
		var listings atomic.Int64
		b.store.before = func(_ context.Context, verb, _ string) error {
			if verb != "scan" {
				return nil
			}
			listings.Add(1)
			return kvadapter.ErrUnavailable
		}
		a.runBackfill(t)
		attunetest.Eventually(t, "the check is given up", func() bool { return !a.filler.Status().Pending })
		attunetest.Eventually(t, "the backfill is not blocked", func() bool { return a.filler.Status().Blocked == "" })
		if n := listings.Load(); n != 2 {
			t.Errorf("the peer was asked %d times, want 2", n)
		}
	})
}

// Touches have overtaken their sets. Their keys are known, so no peer lists any, however long a value stays missing.
func TestValuesWithKnownKeysNeedNoListing(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		all := peersOf(t, func() node {
			s := newStore()
			return node{replica.Open(replica.Options{Backend: durable{s}, Tombstones: true}), s}
		}, 3)
		a, without, holder := all[0], all[1], all[2]
		merge := func(p *peer, text string, value []byte) {
			touch := attune.Change{Key: p.key(text), Prior: attune.AnyVersion, Item: attune.Item{Version: 2, Stored: 1, CAS: 1, Size: 5, Value: value}}
			_, _, applied, err := p.Merge(&touch, false, 0)
			if err := errors.Join(err, p.AwaitStored(t.Context(), &touch)); !applied || err != nil {
				t.Fatalf("the touch of %s was not merged: %v", text, err)
			}
		}
		var listings atomic.Int64
		diskRecovers := time.Now().Add(time.Minute)
		holder.store.before = func(_ context.Context, verb, _ string) error {
			if verb == "scan" {
				listings.Add(1)
			}
			if verb == "get" && time.Now().Before(diskRecovers) {
				return kvadapter.ErrUnavailable
			}
			return nil
		}
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() {
			a.filler.Run(t.Context(), 0, a.fetcher, func(_ context.Context, removals []attune.Change) {
				for _, c := range removals {
					c.Item.Version = c.Prior
					_, _, _, _ = a.Merge(&c, true, 0) // the number of items shows a failure
				}
			})
		})
		time.Sleep(10 * time.Second) // its first round finds nothing missing
		merge(holder, "kept", []byte("value"))
		merge(holder, "lost", nil)
		for _, p := range []*peer{a, without} {
			merge(p, "kept", nil)
			merge(p, "lost", nil)
		}
		time.Sleep(30 * time.Second)
		if a.Len() != 2 {
			t.Errorf("%d of 2 items are left while the disk of a peer fails", a.Len())
		}
		time.Sleep(time.Minute)
		a.mustHave(t, "kept")
		if a.Len() != 1 || listings.Load() != 0 {
			t.Errorf("%d items are left, want 1, after %d listings", a.Len(), listings.Load())
		}
	})
}
