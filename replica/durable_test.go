package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/fakestore"
)

// files is a fake durable backend. It rejects some Puts.
type files struct {
	*fakestore.Store
	refuse atomic.Int64
}

var errRefused = fmt.Errorf("%w, for now", kvadapter.ErrFull)

func (f *files) Put(ctx context.Context, key attune.Key, rec kvadapter.Record) error {
	if f.refuse.Add(-1) >= 0 {
		return errRefused
	}
	if len(key.Text) == 0 {
		return errors.New("a record without its text")
	}
	return f.Store.Put(ctx, key, rec)
}

func (f *files) Load(h attune.KeyHash, buf []byte) ([]byte, kvadapter.Record, bool) {
	f.Store.Mu.Lock()
	text := append(buf[:0], f.Texts[h]...)
	f.Store.Mu.Unlock()
	rec, err := f.Store.Get(context.Background(), attune.Key{Hash: h}, []byte{})
	return text, rec, err == nil
}

func (f *files) Scan(ctx context.Context, fn func(key []byte, stamp kvadapter.Stamp, size int) bool) error {
	return (&fakestore.Memory{Store: f.Store}).Scan(ctx, fn)
}

func (f *files) Sync(context.Context) error { return nil }

func durableReplica() (*Replica, *files) {
	f := &files{Store: fakestore.NewStore()}
	return Open(Options{Backend: f, Gen: 1, Seed: 1}), f
}

// change is a set of a key, or a removal if value is "".
func changeOf(r *Replica, text string, v attune.Version, value string) attune.Change {
	c := attune.Change{Key: attune.Key{Text: []byte(text), Hash: r.Hash([]byte(text))}, Prior: attune.AnyVersion}
	if value == "" {
		c.Item.Deleted = true
	} else {
		c.Item.Value, c.Item.Size = []byte(value), len(value)
	}
	c.Stamp(v)
	return c
}

func applyTo(t *testing.T, r *Replica, c attune.Change) *attune.Change {
	t.Helper()
	if applied, err := r.Apply(&c); !applied || err != nil {
		t.Fatal(applied, err)
	}
	return &c
}

// persist brings the bytes of an applied change to the backend.
func persist(t *testing.T, r *Replica, c *attune.Change) {
	t.Helper()
	if err := r.AwaitStored(t.Context(), c); err != nil {
		t.Error(err)
	}
}

// TestImportWaitsForRoomInADurableStore: a dropped value may be the last copy.
func TestImportWaitsForSpaceInADurableStore(t *testing.T) {
	a := Open(Options{Backend: embedded(t), Gen: 1, Seed: 1})
	for i := range 10 {
		applyTo(t, a, changeOf(a, fmt.Sprint("k", i), attune.Version(i+1), "value"))
	}
	r, store := durableReplica()
	mustInstall(t, r, snapshot(t, a))
	stream := export(t, a)
	store.refuse.Store(3)
	if n, err := r.Transfer.Import(t.Context(), values.NoRetries(), bytes.NewReader(stream)); n != 10 || err != nil || store.refuse.Load() >= 0 {
		t.Errorf("%d of 10 are there: %v", n, err)
	}
	for i := range 10 {
		mustGet(t, r, keyOf(r, fmt.Sprint("k", i)), "value")
	}
	// It waits only until the context ends.
	r, store = durableReplica()
	defer r.Queue().Close()
	mustInstall(t, r, snapshot(t, a))
	store.refuse.Store(1 << 30)
	enough := errors.New("enough")
	ctx, cancel := context.WithCancelCause(t.Context())
	time.AfterFunc(200*time.Millisecond, func() { cancel(enough) })
	if _, err := r.Transfer.Import(ctx, values.NoRetries(), bytes.NewReader(stream)); !errors.Is(err, enough) {
		t.Error(err)
	}
}

// As over any other store, what replaces a hot value is hot.
func TestPersistedValueStaysHot(t *testing.T) {
	r := Open(Options{Backend: &files{Store: fakestore.NewStore()}, Gen: 1, Seed: 1, HotCache: 1 << 20})
	write := func(v attune.Version, value string) {
		persist(t, r, applyTo(t, r, changeOf(r, "k", v, value)))
	}
	key := keyOf(r, "k")
	for v, value := range []string{"one", "two", "three"} {
		write(attune.Version(v+1), value)
		if v == 0 { // it takes two reads to be hot
			for range 2 {
				if _, err := r.Get(t.Context(), key, nil, true); err != nil {
					t.Fatal(err)
				}
			}
		}
		if rec, ok := r.Values.Hot().Get(key.Hash); !ok || string(rec.Value) != value {
			t.Errorf("hot is %q (%v), want %q", rec.Value, ok, value)
		}
	}
	write(4, "")
	if rec, ok := r.Values.Hot().Get(key.Hash); ok {
		t.Errorf("deleted, and %q takes its room", rec.Value)
	}
}

func TestExportHasQueuedRecords(t *testing.T) {
	r, _ := durableReplica()
	for i := range 10 {
		c := applyTo(t, r, changeOf(r, fmt.Sprint("k", i), attune.Version(i+1), "value"))
		if i%2 == 0 {
			persist(t, r, c)
		}
	}
	var index, data bytes.Buffer
	snap, err := r.Transfer.IndexSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snap.Close()
	if _, err := snap.WriteTo(&index); err != nil {
		t.Fatal(err)
	}
	if err := r.Transfer.Export(t.Context(), &data); err != nil {
		t.Fatal(err)
	}
	to, f := durableReplica()
	if err := to.Transfer.Install(&index); err != nil {
		t.Fatal(err)
	}
	// A record that leaves the queue during Export is in it twice.
	if n, err := to.Transfer.Import(t.Context(), values.NoRetries(), &data); n < 10 || err != nil || len(f.Recs) != 10 {
		t.Errorf("%d of 10 were imported, %d are in the backend: %v", n, len(f.Recs), err)
	}
}

// TestReclaimDeletesWhatTheIndexDoesNotName, and nothing else: records of an earlier run, of another
// generation, and of evicted items.
func TestReclaimDeletesWhatTheIndexDoesNotName(t *testing.T) {
	r, f := durableReplica()
	put := func(text string, gen uint32, v attune.Version) {
		key := attune.Key{Text: []byte(text), Hash: r.Hash([]byte(text))}
		if err := f.Put(t.Context(), key, kvadapter.Record{Stamp: kvadapter.Stamp{Gen: gen, Version: v}, Value: []byte("left")}); err != nil {
			t.Fatal(err)
		}
	}
	put("unknown", 1, 1)
	put("foreign", 2, 1)
	put("older", 1, 1)
	applyTo(t, r, changeOf(r, "older", 5, "newer")) // in the write-behind queue
	kept := applyTo(t, r, changeOf(r, "kept", 6, "value"))
	persist(t, r, kept)
	gone := applyTo(t, r, changeOf(r, "evicted", 7, "value"))
	persist(t, r, gone)

	ctx, cancel := context.WithCancel(t.Context())
	var asked atomic.Int64
	done := make(chan struct{})
	core, logs := observer.New(zap.WarnLevel)
	go func() {
		defer close(done)
		r.Values.Reclaim(ctx, zap.New(core), func(context.Context) error { asked.Add(1); return nil })
	}()
	has := func(text string) bool {
		_, _, ok := f.Load(r.Hash([]byte(text)), nil)
		return ok
	}
	attunetest.Eventually(t, "orphaned records are deleted", func() bool { return !has("unknown") && !has("foreign") })
	evict := attune.Change{Key: attune.Key{Hash: gone.Key.Hash}, Item: attune.Item{Deleted: true}, Prior: 7}
	evict.Stamp(8)
	applyTo(t, r, evict)
	attunetest.Eventually(t, "the evicted record is deleted", func() bool { return !has("evicted") })
	if !has("kept") || !has("older") {
		t.Error("deleted a record that is named, or about to be replaced")
	}
	if asked.Load() < 2 {
		t.Error("deleted before the index was persisted")
	}
	cancel()
	<-done
	if logs.Len() > 0 {
		t.Error(logs.All())
	}
}

// A Save includes an item that is evicted meanwhile, even if its bytes are reclaimed before they were
// read.
func TestSaveOfWhatIsReclaimed(t *testing.T) {
	r, f := durableReplica()
	for v, text := range []string{"evicted", "kept"} {
		c := applyTo(t, r, changeOf(r, text, attune.Version(v+1), "value"))
		persist(t, r, c)
	}
	save, err := r.Transfer.Save(index.Epoch, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	defer save.Close()
	evict := attune.Change{Key: attune.Key{Hash: r.Hash([]byte("evicted"))}, Item: attune.Item{Deleted: true}, Prior: 1}
	evict.Stamp(9)
	applyTo(t, r, evict)
	var running sync.WaitGroup
	running.Go(func() { r.Values.Reclaim(t.Context(), zap.NewNop(), func(context.Context) error { return nil }) })
	t.Cleanup(running.Wait)
	attunetest.Eventually(t, "its bytes are reclaimed", func() bool {
		_, _, ok := f.Load(evict.Key.Hash, nil)
		return !ok
	})
	got := make(map[string]string)
	if err := save.Each(t.Context(), func(key []byte, it attune.Item) error {
		got[string(key)] = string(it.Value)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if got["evicted"] != "value" || got["kept"] != "value" || save.Missing() != 0 {
		t.Errorf("saved %q, %d missing", got, save.Missing())
	}
}
