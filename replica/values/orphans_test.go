package values_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/values"
)

// TestFlushFreesTheBackend flushes while items are written: the backend loses exactly what
// the flush killed, and no item that was written after it.
func TestFlushFreesTheBackend(t *testing.T) {
	for _, tombs := range []bool{false, true} {
		now := int64(1_800_000_000_000)
		r, k := openExpirer(tombs, &now)
		write := func(name string, counter int) {
			value := []byte(fmt.Sprint(name, counter))
			take(t, r, &attune.Change{Key: keyOf(r, name), Item: attune.Item{Value: value, Size: len(value)}, Prior: attune.AnyVersion}, now, counter)
		}
		const keys = 3 * values.SweepChunk / 2
		for i := range keys {
			write(fmt.Sprint(i), 0)
		}
		other := kvadapter.Record{Stamp: kvadapter.Stamp{Gen: 7, Version: 1}}
		if err := k.Put(t.Context(), keyOf(r, "of another cluster"), other); err != nil {
			t.Fatal(err)
		}
		r.Flush(attune.Version(index.Time(now)<<timeShift) + 1)
		var writing sync.WaitGroup
		for w := range 4 {
			writing.Go(func() {
				for i := w; i < keys; i += 8 {
					write(fmt.Sprint(i), 2)
				}
			})
		}
		n, err := values.Sweep(t.Context(), r.Values)
		if err != nil || n < keys/2 {
			t.Errorf("%d records deleted, %v; want %d at least", n, err, keys/2)
		}
		writing.Wait()
		for i := range keys {
			name := fmt.Sprint(i)
			if i%8 < 4 {
				mustGet(t, r, keyOf(r, name), name+"2")
			} else if _, err := k.Get(t.Context(), keyOf(r, name), nil); !errors.Is(err, kvadapter.ErrNotFound) {
				t.Fatalf("the backend has flushed item %d still: %v", i, err)
			}
		}
		if _, err := k.Get(t.Context(), keyOf(r, "of another cluster"), nil); err != nil {
			t.Error("a record of another cluster: ", err)
		}
	}
}

// TestFlushedOnTheWay flushes an item whose bytes reach the backend only after that.
func TestFlushedOnTheWay(t *testing.T) {
	now := int64(1_800_000_000_000)
	r, k := openExpirer(false, &now)
	c := put(keyOf(r, "k"), attune.Version(index.Time(now)<<timeShift), "value")
	r.Values.HoldBytes()
	if _, err := r.Apply(c); err != nil {
		t.Fatal(err)
	}
	r.Flush(c.Item.Version)
	r.Queue().Release(c.Key.Hash, c.Item.Version)
	if err := r.AwaitStored(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	if kept := k.Until[c.Key.Hash] - now; kept > 10_000 {
		t.Errorf("it is kept for %d ms", kept)
	}
}

// TestSaveOfWhatTheBackendForgot saves items some of which have expired, before and
// meanwhile, and are not in the backend any more: none is missing.
func TestSaveOfWhatTheBackendForgot(t *testing.T) {
	now := int64(1_800_000_000_000)
	r, k := openExpirer(false, &now)
	for i := range 300 {
		name := fmt.Sprint(i)
		it := attune.Item{Value: []byte(name), Size: len(name)}
		if i%3 > 0 {
			it.Expires = now + int64(i%3)*1000
		}
		take(t, r, &attune.Change{Key: keyOf(r, name), Item: it, Prior: attune.AnyVersion}, now, i)
	}
	now += 1500
	r.Index.SetTime(now)
	sv, err := r.Transfer.Save(now, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	defer sv.Close()
	now += 1500
	r.Index.SetTime(now)
	for i := range 300 {
		if i%3 > 0 {
			k.Forget(keyOf(r, fmt.Sprint(i)).Hash)
		}
	}
	n := 0
	err = sv.Each(t.Context(), func([]byte, attune.Item) error { n++; return nil })
	if err != nil || n != 100 || sv.Missing() != 0 {
		t.Errorf("%d items saved, %d missing, %v; want 100 and none", n, sv.Missing(), err)
	}
}
