package values

import (
	"context"
	"errors"
	"testing"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
	"github.com/attunekv/attune/test/fakestore"
)

// open returns a Store without a replica.
func open(t *testing.T, o Options) (Store, *index.Index) {
	o.Index, o.Room, o.Log = new(index.Index), new(room.Account), zap.NewNop()
	o.Index.Init(index.Options{Seed: 1, Cost: CostOf(o.Backend)})
	o.Room.Init(o.Index, nil, func() bool { return true }, nil)
	o.BeforeWrites, o.Saving = func(context.Context, []kvadapter.Write) {}, func() bool { return false }
	st := Open(o)
	t.Cleanup(st.Queue().Close)
	return st, o.Index
}

func TestValueIsMissingUntilItIsRestored(t *testing.T) {
	for name, backend := range map[string]kvadapter.Backend{
		"memory":  fakestore.NewMemory(),
		"disk":    fakestore.NewStore(),
		"servers": fakestore.NewExpirer(func() int64 { return 0 }),
	} {
		st, x := open(t, Options{Backend: backend})
		key, record := attune.Key{Text: []byte("k"), Hash: x.Hash([]byte("k"))}, st.Missing()
		st.Expect(x.AddFlat(&index.FlatEntry{Hash: key.Hash, Version: 7, Stored: 7, Size: 5}), attune.Key{Hash: key.Hash})
		if complete, _ := record.Completeness(); complete {
			t.Errorf("%s: the search has nothing to do", name)
		}
		for i, stored := range []attune.Version{6, 7} {
			if err := st.Restore(t.Context(), key, attune.Item{Stored: stored, Value: []byte("value")}); err != nil {
				t.Fatal(err)
			}
			listed, _ := record.List()
			among, err := record.Among(t.Context(), []attune.Key{key})
			if want := 1 - i; listed != want || len(among) != want || err != nil {
				t.Errorf("%s, after version %d: %d listed and %d found missing, want %d: %v", name, stored, listed, len(among), want, err)
			}
		}
	}
}

// A sweep of an Expirer deletes nothing while a Save is open.
func TestCleanerWaitsForASave(t *testing.T) {
	k, saving := fakestore.NewExpirer(nil), true
	st, x := open(t, Options{Backend: k})
	x.Flush(1)
	c := &st.(*servers).cleaner
	c.saving = func() bool { return saving }
	key := attune.Key{Text: []byte("k"), Hash: x.Hash([]byte("k"))}
	if err := k.Put(t.Context(), key, kvadapter.Record{Stamp: kvadapter.Stamp{Version: 1}}); err != nil {
		t.Fatal(err)
	}
	if n, err := c.sweepExpirer(t.Context()); n != 0 || !errors.Is(err, errSaving) {
		t.Errorf("during a Save: %d deleted, %v", n, err)
	}
	if n, err := c.sweep(t.Context(), anyStamp, c.noSave); n != 0 || !errors.Is(err, errSaving) {
		t.Errorf("if it began during the sweep: %d deleted, %v", n, err)
	}
	saving = false
	if n, err := c.sweepExpirer(t.Context()); n != 1 || err != nil || len(k.Recs) != 0 {
		t.Errorf("after the Save: %d deleted, %v", n, err)
	}
}
