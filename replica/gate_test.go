package replica

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/test/fakestore"
)

// During an install no lock is held. Statistics go on, and readers wait until all of it is there.
func TestInstallHoldsNoLock(t *testing.T) {
	const items = 100
	changes := func(r *Replica) (cs []attune.Change) {
		for i := range items {
			cs = append(cs, *put(keyOf(r, fmt.Sprint(i)), 2, "new"))
		}
		return cs
	}
	for name, install := range map[string]func(t *testing.T, r *Replica, meanwhile func()){
		"MergeAll": func(_ *testing.T, r *Replica, meanwhile func()) {
			r.MergeAll(slices.Values(changes(r)), 0, func(*attune.Change, index.Mark, index.Mark, bool, error) { meanwhile() })
		},
		"Swap": func(t *testing.T, r *Replica, meanwhile func()) {
			source := gossiping(fakestore.NewMemory())
			source.MergeAll(slices.Values(changes(r)), 0, func(*attune.Change, index.Mark, index.Mark, bool, error) {})
			snapshot, _ := source.Transfer.IndexSnapshot()
			defer snapshot.Close()
			var stream bytes.Buffer
			_, _ = snapshot.WriteTo(&stream) // Prepare would fail, too
			in, err := r.Transfer.Prepare(&stream)
			if err != nil {
				t.Fatal(err)
			}
			finish := r.Transfer.BeginSwap(in)
			meanwhile()
			finish()
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := gossiping(fakestore.NewMemory())
			last := keyOf(r, fmt.Sprint(items-1))
			mustMerge(t, r, *put(last, 1, "old"))
			var waiting atomic.Int64
			install(t, r, func() {
				for i := range index.Segments {
					if !private(r.Index.SegmentAt(i), "inner").IsZero() {
						t.Fatalf("%s holds the lock of segment %d", name, i)
					}
				}
				r.Policy.Ages()
				r.Prefetch(last.Hash, 0)
				if stored := r.Stats().Stored; stored != 1 {
					t.Errorf("%s: %d items were stored before, want 1", name, stored)
				}
				waiting.Add(1)
				go func() {
					defer waiting.Add(-1)
					if v := r.Peek(last, false).Version; v != 2 || r.Len() != items {
						t.Errorf("%s: a reader sees version %d, and %d items", name, v, r.Len())
					}
				}()
				synctest.Wait()
			})
			synctest.Wait()
			if n := waiting.Load(); n > 0 {
				t.Errorf("%s: %d readers still wait", name, n)
			}
		})
	}
}
