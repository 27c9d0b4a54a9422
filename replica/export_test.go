package replica

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/fakestore"
)

func embedded(t testing.TB) kvadapter.Backend {
	t.Helper()
	b, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func export(t testing.TB, r *Replica) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := r.Transfer.Export(context.Background(), &b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// A replica joins while another is written to: index, log and bytes arrive as
// they can, and in the end every item is readable.
func TestReplicaJoinsWhileWritesGoOn(t *testing.T) {
	for name, backend := range map[string]kvadapter.Backend{
		"embedded": embedded(t),
		"remote":   &fakestore.Remote{Store: fakestore.NewStore()},
	} {
		t.Run(name, func(t *testing.T) { join(t, backend) })
	}
}

func join(t *testing.T, backend kvadapter.Backend) {
	const keys = 3000
	ctx := context.Background()
	a := Open(Options{Backend: embedded(t), Gen: 5, Seed: 6})
	b := Open(Options{Backend: backend, Gen: 5, Seed: 6})
	rng := rand.New(rand.NewPCG(1, 2))
	var last attune.Version
	change := func() *attune.Change {
		i := rng.IntN(keys)
		key := keyOf(a, fmt.Sprint("key", i))
		last++
		n := rng.IntN(300)
		if i%100 == 0 {
			n += kvadapter.Large
		}
		c := put(key, last, string(bytes.Repeat([]byte{byte(last)}, n)))
		switch it := a.Peek(key, false); {
		case rng.IntN(6) == 0:
			c = &attune.Change{Key: key, Item: attune.Item{Deleted: true}, Prior: attune.AnyVersion}
			c.Stamp(last)
		case it.Version != 0 && rng.IntN(3) == 0:
			c = &attune.Change{Key: key, Item: it, Prior: it.Version}
			c.Stamp(last)
		}
		return c
	}
	for range 3 * keys {
		mustApply(t, a, change())
	}
	snap, err := a.Transfer.IndexSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snap.Close()

	log := make(chan *attune.Change, 1<<16)
	exported, applied := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(log)
		for n := 0; n < 1000 || !ended(exported); n++ {
			c := change()
			mustApply(t, a, c)
			log <- c
		}
	}()
	indexes, entries := io.Pipe()
	go func() {
		_, err := snap.WriteTo(entries)
		_ = entries.CloseWithError(err)
	}()
	if err := b.Transfer.Install(indexes); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(applied)
		for c := range log {
			mustApply(t, b, c)
		}
	}()
	rd, w := io.Pipe()
	go func() {
		_ = w.CloseWithError(a.Transfer.Export(ctx, w))
		close(exported)
	}()
	n, err := b.Transfer.Import(ctx, values.NoRetries(), rd)
	if err != nil {
		t.Fatal(err)
	}
	<-exported
	<-applied
	if n == 0 { // how many depends on how fast the log is
		t.Errorf("%d records were kept", n)
	}
	if a.Index.Digest() != b.Index.Digest() {
		t.Error("the indexes differ")
	}
	for i := range keys {
		key := keyOf(a, fmt.Sprint("key", i))
		want, err := a.Get(ctx, key, nil, false)
		if err != nil {
			t.Fatal(err)
		}
		got, err := b.Get(ctx, key, nil, false)
		if err != nil || got.Version != want.Version || !bytes.Equal(got.Value, want.Value) {
			t.Fatalf("%s: version %d of %d bytes, %v; want %d of %d", key.Text, got.Version, len(got.Value), err, want.Version, len(want.Value))
		}
	}
	if n := b.Stats(); n.Queued != 0 {
		t.Errorf("%d keys are still queued", n.Queued)
	}
	audit(t, b)
}

func ended(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Import keeps what the index names and the backend lacks, and nothing else.
func TestImportKeepsWhatIsMissing(t *testing.T) {
	ctx := context.Background()
	a := Open(Options{Backend: fakestore.NewMemory(), Gen: 1})
	for i, v := range []string{"here", "missing", "stale", "newer", "gone", "resized", "", string(make([]byte, kvadapter.Large))} {
		mustApply(t, a, put(keyOf(a, fmt.Sprint(i)), attune.Version(i+1), v))
	}
	for _, kind := range []string{"memory", "remote"} {
		t.Run(kind, func(t *testing.T) {
			b := openEmbedded(t)
			if kind == "remote" {
				b = Open(Options{Backend: &fakestore.Remote{Store: fakestore.NewStore()}, Gen: 1})
			}
			mustInstall(t, b, snapshot(t, a))
			record := func(i int, v attune.Version, value string) {
				_ = b.backend.Put(ctx, keyOf(b, fmt.Sprint(i)), kvadapter.Record{Stamp: kvadapter.Stamp{Gen: 1, Version: v}, Value: []byte(value)})
			}
			record(0, 1, "here")
			record(2, 1, "stale")
			record(5, 6, "resized, behind its back")
			mustApply(t, b, put(keyOf(b, "3"), 100, "newest"))
			gone := attune.Change{Key: keyOf(b, "4"), Item: attune.Item{Deleted: true}, Prior: attune.AnyVersion}
			gone.Stamp(101)
			mustApply(t, b, &gone)

			rd := bufio.NewReaderSize(io.MultiReader(bytes.NewReader(export(t, a)), bytes.NewReader([]byte("what follows"))), 64<<10)
			n, err := b.Transfer.Import(ctx, values.NoRetries(), rd)
			if err != nil || n != 5 {
				t.Errorf("Import = %d, %v, want 5", n, err)
			}
			if rest, _ := io.ReadAll(rd); string(rest) != "what follows" {
				t.Errorf("left of the reader: %q", rest)
			}
			for i, v := range []string{"here", "missing", "stale", "newest", "", "resized", "", string(make([]byte, kvadapter.Large))} {
				if key := keyOf(b, fmt.Sprint(i)); i == 4 {
					mustMiss(t, b, key)
				} else {
					mustGet(t, b, key, v)
				}
			}
			if n, err := b.Transfer.Import(ctx, values.NoRetries(), bytes.NewReader(export(t, a))); n != 0 || err != nil {
				t.Errorf("again: %d, %v", n, err)
			}
			if b.Stats().Gone != 0 {
				t.Error("counted as reads that found nothing")
			}
		})
	}
	if err := Open(Options{Backend: &fakestore.Remote{Store: fakestore.NewStore()}}).Transfer.Export(ctx, io.Discard); !errors.Is(err, values.ErrNoScan) {
		t.Error(err)
	}
	full := errors.New("disk full")
	if err := a.Transfer.Export(ctx, failing{full}); !errors.Is(err, full) {
		t.Error(err)
	}
}

// A Large value is the backend's once it is handed over: the buffer the next
// record is read into must be another.
func TestImportHandsLargeValuesOver(t *testing.T) {
	a := Open(Options{Backend: fakestore.NewMemory()})
	sizes := []int{kvadapter.Large - 1, kvadapter.Large, kvadapter.Large + 1, 3 * kvadapter.Large}
	for i := range 20 {
		key := keyOf(a, fmt.Sprint(i))
		mustApply(t, a, put(key, attune.Version(i+1), string(bytes.Repeat([]byte{byte(i)}, sizes[i%4]))))
	}
	b := Open(Options{Backend: embedded(t)})
	mustInstall(t, b, snapshot(t, a))
	if n, err := b.Transfer.Import(context.Background(), values.NoRetries(), bytes.NewReader(export(t, a))); n != 20 || err != nil {
		t.Fatal(n, err)
	}
	for i := range 20 {
		mustGet(t, b, keyOf(b, fmt.Sprint(i)), string(bytes.Repeat([]byte{byte(i)}, sizes[i%4])))
	}
}

func TestImportFails(t *testing.T) {
	a := Open(Options{Backend: fakestore.NewMemory()})
	for i := range 20 {
		mustApply(t, a, put(keyOf(a, fmt.Sprint("key", i)), attune.Version(i+1), fmt.Sprint("value", i)))
	}
	stream := export(t, a)
	mem := fakestore.NewMemory()
	b := Open(Options{Backend: mem})
	mustInstall(t, b, snapshot(t, a))
	mem.Refuse = kvadapter.ErrTooLarge
	if n, err := b.Transfer.Import(context.Background(), values.NoRetries(), bytes.NewReader(stream)); n != 0 || err != nil {
		t.Errorf("one record too large: %d, %v; the others are still of use", n, err)
	}
	mem.Refuse = kvadapter.ErrFull
	if n, err := b.Transfer.Import(context.Background(), values.NoRetries(), bytes.NewReader(stream)); n != 0 || !errors.Is(err, kvadapter.ErrFull) {
		t.Errorf("full: %d, %v", n, err)
	}
	// A backend outside this process that has no room for one may have some for another.
	some := &fakestore.Remote{Store: fakestore.NewStore()}
	some.Refuse = kvadapter.ErrFull
	c := Open(Options{Backend: some})
	mustInstall(t, c, snapshot(t, a))
	if n, err := c.Transfer.Import(context.Background(), values.NoRetries(), bytes.NewReader(stream)); n != 0 || err != nil {
		t.Errorf("full external backend: %d, %v", n, err)
	}
	late := errors.New("late")
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(late)
	if _, err := b.Transfer.Import(ctx, values.NoRetries(), bytes.NewReader(stream)); !errors.Is(err, late) {
		t.Error(err)
	}
	down := &fakestore.Remote{Store: fakestore.NewStore(), FailOnce: 1}
	b = Open(Options{Backend: down})
	mustInstall(t, b, snapshot(t, a))
	if _, err := b.Transfer.Import(context.Background(), values.NoRetries(), bytes.NewReader(stream)); !errors.Is(err, kvadapter.ErrUnavailable) {
		t.Error(err)
	}
}

func TestRestore(t *testing.T) {
	ctx := context.Background()
	for name, backend := range backends() {
		t.Run(name, func(t *testing.T) {
			r := Open(Options{Backend: backend})
			key := keyOf(r, "k")
			item := func(stored attune.Version, value string) attune.Item {
				return attune.Item{Stored: stored, Value: []byte(value)}
			}
			forget := func() {
				if m, ok := backend.(*fakestore.Memory); ok {
					m.Forget(key.Hash)
				} else {
					backend.(*fakestore.Remote).Forget(key.Hash)
				}
			}
			mustApply(t, r, put(key, 10, "value"))
			touch(t, r, key, 11)
			forget()
			for _, it := range []attune.Item{item(9, "older"), item(11, "value"), item(10, "of another size")} {
				if err := r.Values.Restore(ctx, key, it); err != nil {
					t.Fatal(err)
				}
				if _, err := r.Get(ctx, key, nil, false); !errors.Is(err, ErrMissing) {
					t.Fatalf("%q of version %d was kept: %v", it.Value, it.Stored, err)
				}
			}
			if err := r.Values.Restore(ctx, key, item(10, "value")); err != nil {
				t.Fatal(err)
			}
			mustGet(t, r, key, "value")
			mustApply(t, r, put(key, 12, "newer"))
			if err := r.Values.Restore(ctx, key, item(10, "value")); err != nil {
				t.Fatal(err)
			}
			mustGet(t, r, key, "newer")
			r.Flush(12)
			forget()
			if err := r.Values.Restore(ctx, key, item(12, "newer")); err != nil {
				t.Fatal(err)
			}
			mustMiss(t, r, key)
			if n := r.Stats().Queued; n != 0 {
				t.Errorf("%d keys are still queued", n)
			}
		})
	}
}

// A change is written after restored bytes that are in flight.
func TestRestoreNeverOvertakes(t *testing.T) {
	ctx := context.Background()
	b := newSlowly()
	r := Open(Options{Backend: b})
	key := keyOf(r, "k")
	go func() { <-b.begin; b.end <- nil }()
	mustApply(t, r, put(key, 10, "lost"))
	b.Forget(key.Hash)
	restored := make(chan error)
	go func() { restored <- r.Values.Restore(ctx, key, attune.Item{Stored: 10, Value: []byte("lost")}) }()
	<-b.begin
	mustGet(t, r, key, "lost")
	c := put(key, 20, "new")
	if applied, _ := r.Apply(c); !applied {
		t.Fatal("not applied")
	}
	settled := make(chan error)
	go func() { settled <- r.AwaitStored(ctx, c) }()
	b.end <- nil
	if err := <-restored; err != nil {
		t.Error(err)
	}
	if rec := <-b.begin; rec.Stamp.Version != 20 {
		t.Fatal("sent", rec.Stamp)
	}
	b.end <- nil
	if err := <-settled; err != nil {
		t.Error(err)
	}
	mustGet(t, r, key, "new")
	if rec := b.Recs[key.Hash]; rec.Stamp.Version != 20 {
		t.Errorf("the backend has version %d", rec.Stamp.Version)
	}
}

// A state has the index, and the bytes only if the backend ends with this process.
func TestStateIsReadAsItWasWritten(t *testing.T) {
	shared := fakestore.NewStore()
	for name, backend := range map[string]func() kvadapter.Backend{
		"memory": func() kvadapter.Backend { return fakestore.NewMemory() },
		"remote": func() kvadapter.Backend { return shared },
	} {
		a := Open(Options{Backend: backend(), Gen: 1})
		for i := range 100 {
			mustApply(t, a, put(keyOf(a, fmt.Sprint(i)), attune.Version(i+1), fmt.Sprint("value ", i)))
		}
		snap, err := a.Transfer.IndexSnapshot()
		if err != nil {
			t.Fatal(err)
		}
		var state bytes.Buffer
		err = snap.WriteState(t.Context(), &state)
		snap.Close()
		b := Open(Options{Backend: backend(), Gen: 1})
		err = errors.Join(err, b.Transfer.ReadState(t.Context(), &state))
		if err != nil || state.Len() > 0 {
			t.Fatal(name, err, state.Len())
		}
		if a.Index.Digest() != b.Index.Digest() {
			t.Error(name, "has another index")
		}
		for i := range 100 {
			it, err := b.Get(t.Context(), keyOf(b, fmt.Sprint(i)), nil, false)
			if err != nil || string(it.Value) != fmt.Sprint("value ", i) {
				t.Errorf("%s: %d is %q, %v", name, i, it.Value, err)
			}
		}
	}
}

func TestExportDoesNotAllocatePerRecord(t *testing.T) {
	measure := func(n int) (out, in float64) {
		a := Open(Options{Backend: embedded(t)})
		for i := range n {
			mustApply(t, a, put(keyOf(a, fmt.Sprint("key", i)), attune.Version(i+1), "a value of some length"))
		}
		var stream bytes.Buffer
		stream.Grow(n * 100)
		out = testing.AllocsPerRun(3, func() {
			stream.Reset()
			_ = a.Transfer.Export(context.Background(), &stream)
		})
		in = testing.AllocsPerRun(3, func() {
			_, _ = a.Transfer.Import(context.Background(), values.NoRetries(), bytes.NewReader(stream.Bytes()))
		})
		return out, in
	}
	out, in := measure(5000)
	if out > 100 || in > 100 {
		t.Errorf("of 5000 records Export allocates %v times, Import %v", out, in)
	}
}

func BenchmarkExport(b *testing.B) {
	const n = 300_000
	src := Open(Options{Backend: embedded(b)})
	for i := range n {
		mustApply(b, src, put(keyOf(src, fmt.Sprintf("key:%07d", i)), attune.Version(i+1), string(make([]byte, 100))))
	}
	b.ResetTimer()
	for b.Loop() {
		if err := src.Transfer.Export(context.Background(), io.Discard); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/n, "ns/record")
}

func BenchmarkImport(b *testing.B) {
	const n = 300_000
	src := Open(Options{Backend: embedded(b)})
	for i := range n {
		mustApply(b, src, put(keyOf(src, fmt.Sprintf("key:%07d", i)), attune.Version(i+1), string(make([]byte, 100))))
	}
	entries, stream := snapshot(b, src), export(b, src)
	b.ResetTimer()
	for b.Loop() {
		b.StopTimer()
		r := Open(Options{Backend: embedded(b)})
		mustInstall(b, r, entries)
		b.StartTimer()
		if kept, err := r.Transfer.Import(context.Background(), values.NoRetries(), bytes.NewReader(stream)); kept != n || err != nil {
			b.Fatal(kept, err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/n, "ns/record")
}

// batched is a remote that counts batches of writes.
type batched struct {
	*fakestore.Remote
	batches atomic.Int64
}

func (b *batched) WriteMulti(ctx context.Context, writes []kvadapter.Write, errs []error) {
	b.batches.Add(1)
	time.Sleep(time.Millisecond)
	b.Remote.WriteMulti(ctx, writes, errs)
}

// A backend outside this process is asked for many records in a round trip, and brought
// many at a time.
func TestTransfersTakeFewRoundTrips(t *testing.T) {
	ctx := context.Background()
	const n, big = 1000, 300 << 10
	from := &fakestore.Remote{Store: fakestore.NewStore()}
	a := Open(Options{Backend: from, Gen: 1})
	for i := range n + 8 {
		value := fmt.Sprint("value", i)
		if i >= n {
			value = string(bytes.Repeat([]byte{byte(i)}, big)) // four are a batch
		}
		mustApply(t, a, put(keyOf(a, fmt.Sprint("key", i)), attune.Version(i+1), value))
	}
	var texts [][]byte
	for i := range n + 8 {
		texts = append(texts, fmt.Append(nil, "key", i))
	}
	var stream bytes.Buffer
	if err := a.Transfer.ExportKeys(ctx, &stream, texts); err != nil {
		t.Fatal(err)
	}
	if from.Gets.Load() > 0 || from.Multis.Load() > n/values.BatchLen+4 {
		t.Errorf("export took %d gets and %d of many", from.Gets.Load(), from.Multis.Load())
	}
	to := &batched{Remote: &fakestore.Remote{Store: fakestore.NewStore()}}
	b := Open(Options{Backend: to, Gen: 1})
	mustInstall(t, b, snapshot(t, a))
	if kept, err := b.Transfer.Import(ctx, values.NoRetries(), &stream); kept != n+8 || err != nil {
		t.Fatal(kept, err)
	}
	if to.Gets.Load() > 0 || to.Multis.Load() > n/values.BatchLen+4 || to.batches.Load() > n/8 {
		t.Errorf("import took %d gets and %d of many, and %d batches of writes", to.Gets.Load(), to.Multis.Load(), to.batches.Load())
	}
	for i := range n {
		mustGet(t, b, keyOf(b, fmt.Sprint("key", i)), fmt.Sprint("value", i))
	}
	for i := n; i < n+8; i++ {
		mustGet(t, b, keyOf(b, fmt.Sprint("key", i)), string(bytes.Repeat([]byte{byte(i)}, big)))
	}
}
