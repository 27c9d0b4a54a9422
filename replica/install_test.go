package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math/rand/v2"
	"runtime"
	"testing"
	"testing/iotest"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/transfer"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/fakestore"
)

// small is a history of a few dozen entries, of all kinds.
func small() *history {
	h := newHistory(1, 50)
	h.steps(nil, 300)
	h.r.Flush(h.last - 100)
	return h
}

// Any byte that changes, and any that is missing, is an error, after which
// nothing has changed.
func TestSimInstallTakesAllOrNothing(t *testing.T) {
	attunetest.Slow(t)
	stream := snapshot(t, small().r)
	other := newHistory(2, 80)
	other.steps(t, 300)
	r := other.r
	want, floor := dump(r), r.Index.Floor()
	check := func(what string, i int, err error) {
		t.Helper()
		if err == nil {
			t.Fatalf("%s %d is no error", what, i)
		}
		if r.Index.Floor() != floor {
			t.Fatalf("%s %d changed the floor", what, i)
		}
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for i := range stream {
		bad := bytes.Clone(stream)
		bad[i] ^= byte(1 + rng.IntN(255))
		check("a change of byte", i, r.Transfer.Install(bytes.NewReader(bad)))
		err := r.Transfer.Install(iotest.OneByteReader(bytes.NewReader(stream[:i])))
		check("an end before byte", i, err)
		if !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatal(err)
		}
	}
	broken := errors.New("connection reset")
	if err := r.Transfer.Install(io.MultiReader(bytes.NewReader(stream[:len(stream)-1]), iotest.ErrReader(broken))); !errors.Is(err, broken) {
		t.Error(err)
	}
	if !maps.Equal(dump(r), want) {
		t.Error("the index has changed")
	}
	audit(t, r)
	mustInstall(t, r, stream)
}

var le = binary.LittleEndian

// indexOf is a stream of entries as they come, whose sums are right.
func indexOf(floor uint64, entries ...index.FlatEntry) []byte {
	const format = 1
	b := le.AppendUint64([]byte{format}, floor)
	for _, e := range entries {
		var enc [index.FlatLen]byte
		e.Encode(&enc)
		b = append(le.AppendUint32(b, 1), enc[:]...)
	}
	b = le.AppendUint64(le.AppendUint32(b, 0), uint64(len(entries)))
	return summed(append(b, 0, 0, 0, 0))
}

// summed makes the last four bytes the checksum of the rest.
func summed(b []byte) []byte {
	end := len(b) - 4
	return le.AppendUint32(b[:end:end], crc32.Checksum(b[:end], crc32.MakeTable(crc32.Castagnoli)))
}

func TestInstallRefusesWhatNoIndexHolds(t *testing.T) {
	good := index.FlatEntry{Hash: attune.KeyHash{1, 2}, Version: 9, Stored: 8, Meta: index.MaxKey << keyShift, Size: index.MaxValue}
	with := func(change func(e *index.FlatEntry)) []byte {
		e := good
		change(&e)
		return indexOf(5, e)
	}
	future, block, count := indexOf(5, good), indexOf(5, good), indexOf(5, good)
	future[0]++
	le.PutUint32(block[9:], 1<<31)
	le.PutUint64(count[len(count)-12:], 2)
	for name, stream := range map[string][]byte{
		"no version":        with(func(e *index.FlatEntry) { e.Version = 0 }),
		"state":             with(func(e *index.FlatEntry) { e.Meta |= 1 << 3 }),
		"fetched":           with(func(e *index.FlatEntry) { e.Meta |= metaFetched }),
		"key length":        with(func(e *index.FlatEntry) { e.Meta = (index.MaxKey + 1) << keyShift }),
		"size":              with(func(e *index.FlatEntry) { e.Size++ }),
		"twice the same":    indexOf(5, good, index.FlatEntry{Hash: attune.KeyHash{1, 3}, Version: 1}, good),
		"a future format":   summed(future),
		"an endless block":  summed(block),
		"another count":     summed(count),
		"entries past last": summed(append(indexOf(5)[:9], count[9:]...)),
	} {
		r := Open(Options{Backend: fakestore.NewMemory()})
		if err := r.Transfer.Install(bytes.NewReader(stream)); !errors.Is(err, index.ErrCorrupt) {
			t.Errorf("%s: %v", name, err)
		}
		if r.Len() != 0 || r.Index.Floor() != 0 {
			t.Errorf("%s: %d entries, floor %d", name, r.Len(), r.Index.Floor())
		}
	}
	r := Open(Options{Backend: fakestore.NewMemory()})
	good.Used = 1<<32 - 1 // a clock far ahead
	mustInstall(t, r, indexOf(5, good))
	if s := r.Index.Segment(good.Hash); s.At(0).UsedAt() > r.Index.Now() {
		t.Error("an item was used in the future")
	}
}

func FuzzInstall(f *testing.F) {
	e := index.FlatEntry{Hash: attune.KeyHash{1, 2}, Version: 9, Stored: 8, Meta: 10<<keyShift | 77<<timeShift, Size: 10}
	f.Add(indexOf(0))
	f.Add(indexOf(8, e))
	f.Add(indexOf(8, e, index.FlatEntry{Hash: attune.KeyHash{1 << 63, 2}, Version: 1}))
	f.Add(snapshot(f, small().r))
	f.Fuzz(func(t *testing.T, stream []byte) {
		if len(stream) < 4 {
			return
		}
		r := Open(Options{Backend: fakestore.NewMemory()})
		mustApply(t, r, put(keyOf(r, "k"), 1, "v"))
		if err := r.Transfer.Install(bytes.NewReader(summed(stream))); err != nil {
			if r.Len() != 1 || r.Index.Floor() != 0 {
				t.Fatal("a failed Install left something:", err)
			}
			return
		}
		audit(t, r)
		again := Open(Options{Backend: fakestore.NewMemory()})
		mustInstall(t, again, snapshot(t, r))
		if !maps.Equal(dump(again), dump(r)) || again.Index.Digest() != r.Index.Digest() {
			t.Fatal("written out and installed again it is another index")
		}
	})
}

// Readers see one index or the next, never some of each, and no value that is
// not the version's.
func TestInstallIsOneMoment(t *testing.T) {
	const keys, generations = 1000, 40
	ctx := context.Background()
	var streams [][]byte
	src := Open(Options{Backend: fakestore.NewMemory()})
	for g := range generations {
		for i := range keys {
			v := attune.Version(g*keys + i + 1)
			mustApply(t, src, put(keyOf(src, fmt.Sprint("key", i)), v, fmt.Sprint("value", v)))
		}
		streams = append(streams, snapshot(t, src))
	}
	r := Open(Options{Backend: fakestore.NewMemory()})
	mustInstall(t, r, streams[0])
	stop, stopped := make(chan struct{}), make(chan struct{})
	for w := range 2 {
		go func() {
			defer func() { stopped <- struct{}{} }()
			rng := rand.New(rand.NewPCG(1, uint64(w)))
			newest := 0
			for {
				select {
				case <-stop:
					return
				default:
				}
				key := keyOf(r, fmt.Sprint("key", rng.IntN(keys)))
				it, err := r.Get(ctx, key, nil, true)
				if errors.Is(err, ErrMissing) {
					it.Value = fmt.Append(nil, "value", it.Stored)
					err = r.Values.Restore(ctx, key, it)
				}
				if err != nil || string(it.Value) != fmt.Sprint("value", it.Stored) {
					t.Errorf("%q, %v at %d", it.Value, err, it.Stored)
					return
				}
				if g := int(it.Version-1) / keys; g < newest {
					t.Errorf("%s is of index %d, after one was of %d", key.Text, g, newest)
					return
				} else {
					newest = g
				}
			}
		}()
	}
	for _, stream := range streams[1:] {
		if err := r.Transfer.Install(bytes.NewReader(stream)); err != nil {
			t.Error(err)
		}
	}
	close(stop)
	<-stopped
	<-stopped
	audit(t, r)
}

// Bytes in memory that the new index does not name would stay for ever.
func TestInstallForgetsBytesOfNoKey(t *testing.T) {
	mem := fakestore.NewMemory()
	r := Open(Options{Backend: mem, Gen: 1})
	peer := Open(Options{Backend: fakestore.NewMemory(), Gen: 1})
	for i := range 1000 {
		c := put(keyOf(r, fmt.Sprint("key", i)), attune.Version(i+1), "value")
		mustApply(t, r, c)
		if i%4 == 0 {
			mustApply(t, peer, c)
		}
	}
	mustApply(t, peer, put(keyOf(peer, "key4"), 5000, "newer"))
	mustInstall(t, r, snapshot(t, peer))
	if n := len(mem.Recs); n != 249 || r.Len() != 250 {
		t.Errorf("%d records for %d items, want 249 for 250", n, r.Len())
	}
	mustGet(t, r, keyOf(r, "key0"), "value")
	if _, err := r.Get(context.Background(), keyOf(r, "key4"), nil, false); !errors.Is(err, ErrMissing) {
		t.Error("older bytes:", err)
	}
	mustInstall(t, r, snapshot(t, Open(Options{Backend: fakestore.NewMemory()})))
	if mem.Used() != 0 || r.Len() != 0 {
		t.Errorf("an empty index, and %d bytes in use for %d items", mem.Used(), r.Len())
	}
}

// An index is installed during a Put. Whatever its entry for the key, the Put and its AwaitStored
// end, the queued value is served if it is still current, and the write-behind queue drains.
func TestInstallWhileBytesAreOnTheirWay(t *testing.T) {
	ctx := context.Background()
	for name, change := range map[string]func(peer *Replica, key attune.Key){
		"same":    func(*Replica, attune.Key) {},
		"touched": func(p *Replica, key attune.Key) { touch(t, p, key, 15) },
		"deleted": func(p *Replica, key attune.Key) {
			gone := attune.Change{Key: key, Item: attune.Item{Deleted: true}, Prior: attune.AnyVersion}
			gone.Stamp(20)
			mustApply(t, p, &gone)
		},
		"newer": func(p *Replica, key attune.Key) { mustApply(t, p, put(key, 20, "newer")) },
	} {
		t.Run(name, func(t *testing.T) {
			b := newSlowly()
			r := Open(Options{Backend: b})
			key := keyOf(r, "k")
			peer := Open(Options{Backend: fakestore.NewMemory()})
			c := put(key, 10, "staged")
			mustApply(t, peer, c)
			change(peer, key)
			_, _ = r.Apply(c)
			settled := make(chan error)
			go func() { settled <- r.AwaitStored(ctx, c) }()
			<-b.begin
			mustInstall(t, r, snapshot(t, peer))
			restored := make(chan error, 1)
			switch name {
			case "same", "touched":
				mustGet(t, r, key, "staged")
			case "deleted":
				mustMiss(t, r, key)
			case "newer":
				it, err := r.Get(ctx, key, nil, false)
				if !errors.Is(err, ErrMissing) || it.Stored != 20 {
					t.Fatal(it, err)
				}
				it.Value = []byte("newer")
				go func() { restored <- r.Values.Restore(ctx, key, it) }()
				eventually(func() bool { // queued behind the write in flight
					got, err := r.Get(ctx, key, nil, false)
					return err == nil && string(got.Value) == "newer"
				})
			}
			b.end <- nil
			if name == "newer" {
				if rec := <-b.begin; rec.Stamp.Version != 20 {
					t.Fatal("sent", rec.Stamp)
				}
				b.end <- nil
				if err := <-restored; err != nil {
					t.Error(err)
				}
				mustGet(t, r, key, "newer")
			}
			if err := <-settled; err != nil {
				t.Error(err)
			}
			if n := r.Stats().Queued; n != 0 {
				t.Errorf("%d keys are still queued", n)
			}
			if name == "deleted" { // the log continues
				go func() { <-b.begin; b.end <- nil }()
				mustApply(t, r, put(key, 30, "again"))
				mustGet(t, r, key, "again")
			}
		})
	}
}

// An index that is older than a queued write violates the contract of Install; even so no caller
// waits for ever.
func TestAwaitStoredEndsAfterAnOlderIndex(t *testing.T) {
	ctx := context.Background()
	b := newSlowly()
	r, peer := Open(Options{Backend: b}), Open(Options{Backend: fakestore.NewMemory()})
	key := keyOf(r, "k")
	mustApply(t, peer, put(key, 10, "older"))
	c := put(key, 20, "staged")
	_, _ = r.Apply(c)
	mustInstall(t, r, snapshot(t, peer))
	// Restore must meet the queued write: after that it would be a write of its own.
	restored, waiting := make(chan error, 1), watchedContext{ctx, make(chan struct{})}
	go func() { restored <- r.Values.Restore(waiting, key, attune.Item{Stored: 10, Value: []byte("older")}) }()
	select {
	case <-waiting.waits:
	case err := <-restored:
		t.Fatal("it has not waited for the queued write:", err)
	}
	if rec := <-b.begin; rec.Stamp.Version != 20 {
		t.Error("the queued record went back to", rec.Stamp)
	}
	b.end <- nil
	if err := <-restored; err != nil {
		t.Error(err)
	}
	if err := r.AwaitStored(ctx, c); err != nil {
		t.Error(err)
	}
	if n := r.Stats().Queued; n != 0 {
		t.Errorf("%d keys are still queued", n)
	}
}

func touch(t *testing.T, r *Replica, key attune.Key, v attune.Version) {
	t.Helper()
	it := r.Peek(key, false)
	c := attune.Change{Key: key, Item: it, Prior: it.Version}
	c.Stamp(v)
	mustApply(t, r, &c)
}

// eventually waits for a condition; the test's own timeout is the limit.
func eventually(ok func() bool) {
	for !ok() {
		runtime.Gosched()
	}
}

func BenchmarkInstall(b *testing.B) {
	const n = 1_000_000
	src, _ := benchmarkKeys(b, n)
	stream := snapshot(b, src)
	b.ResetTimer()
	for b.Loop() {
		b.StopTimer()
		r := Open(Options{Backend: nothing{fakestore.NewMemory()}})
		b.StartTimer()
		if err := r.Transfer.Install(bytes.NewReader(stream)); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/n, "ns/entry")
}

// What an IndexSnapshot that is open costs the changes: at worst each copies an entry.
func BenchmarkApplyUnderSnapshot(b *testing.B) {
	r, keys := benchmarkKeys(b, 1_000_000)
	v := attune.Version(len(keys))
	c := attune.Change{Prior: attune.AnyVersion}
	i := 0
	var snap *transfer.IndexSnapshot
	for n := 0; b.Loop(); n++ {
		if n%8000 == 0 {
			if snap != nil {
				snap.Close()
			}
			snap, _ = r.Transfer.IndexSnapshot()
		}
		v++
		c.Key, c.Item = keys[i], attune.Item{}
		c.Stamp(v)
		_, _ = r.Apply(&c)
		i += 7919
		if i >= len(keys) {
			i -= len(keys)
		}
	}
	snap.Close()
}

// A snapshot includes tombstones; the freeing of bytes is not replicated.
func TestInstallOfTombstones(t *testing.T) {
	r := gossiping(fakestore.NewMemory())
	for i := range 3000 {
		text := fmt.Sprint(i)
		c := *put(keyOf(r, text), at(10, i), "value")
		c.Item.Expires = since2020(int64(20 + i%2))
		mustMerge(t, r, c)
		switch i % 8 {
		case 0:
			mustMerge(t, r, deletion(r, text, at(11, i)))
		case 1:
			mustMerge(t, r, lost(r, text, at(10, i)))
		}
	}
	before := snapshot(t, r)
	snap, err := r.Transfer.IndexSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	r.Free(since2020(20), 1<<20)
	var whileOpen bytes.Buffer
	if _, err := snap.WriteTo(&whileOpen); err != nil {
		t.Fatal(err)
	}
	snap.Close()
	if !maps.Equal(encodedEntries(before), encodedEntries(whileOpen.Bytes())) || !bytes.Equal(before, snapshot(t, r)) {
		t.Error("the snapshot shows that bytes were freed")
	}
	mem := fakestore.NewMemory()
	peer := gossiping(mem)
	mustMerge(t, peer, *put(keyOf(peer, "0"), at(10, 0), "value"))
	mustInstall(t, peer, before)
	if peer.Index.Digest() != r.Index.Digest() || peer.Len() != 3000*3/4 || len(mem.Recs) != 0 {
		t.Errorf("%d items, %d records", peer.Len(), len(mem.Recs))
	}
	mustMiss(t, peer, keyOf(peer, "0"))

	plain := Open(Options{Backend: fakestore.NewMemory()})
	if err := plain.Transfer.Install(bytes.NewReader(before)); !errors.Is(err, index.ErrCorrupt) {
		t.Errorf("a replica without tombstones took them: %v", err)
	}
	grave := index.FlatEntry{Hash: attune.KeyHash{1, 2}, Version: 9, Meta: metaBare, Flags: evicted}
	mustInstall(t, peer, indexOf(5, grave))
	for name, change := range map[string]func(e *index.FlatEntry){
		"version":    func(e *index.FlatEntry) { e.Version = 0 },
		"stored":     func(e *index.FlatEntry) { e.Stored = 9 },
		"cas":        func(e *index.FlatEntry) { e.CAS = 1 },
		"flags":      func(e *index.FlatEntry) { e.Flags = 2 },
		"size":       func(e *index.FlatEntry) { e.Size = 1 },
		"expires":    func(e *index.FlatEntry) { e.Meta |= 5 << timeShift },
		"key length": func(e *index.FlatEntry) { e.Meta |= 5 << keyShift },
		"fetched":    func(e *index.FlatEntry) { e.Meta |= metaFetched },
		"stale":      func(e *index.FlatEntry) { e.Meta |= metaStale },
	} {
		e := grave
		change(&e)
		if err := peer.Transfer.Install(bytes.NewReader(indexOf(5, e))); !errors.Is(err, index.ErrCorrupt) {
			t.Errorf("%s of a tombstone: %v", name, err)
		}
	}
}

func FuzzInstallOfTombstones(f *testing.F) {
	r := gossiping(fakestore.NewMemory())
	mustMerge(f, r, whole(r, "live", at(10, 0), at(9, 0)))
	mustMerge(f, r, deletion(r, "deleted", at(10, 1)))
	mustMerge(f, r, lost(r, "evicted", at(10, 2)))
	f.Add(snapshot(f, r))
	f.Fuzz(func(t *testing.T, stream []byte) {
		if len(stream) < 4 {
			return
		}
		r := gossiping(fakestore.NewMemory())
		if err := r.Transfer.Install(bytes.NewReader(summed(stream))); err != nil {
			if r.Stats().Tombstones != 0 || r.Len() != 0 {
				t.Fatal("a failed Install left something:", err)
			}
			return
		}
		audit(t, r)
		again := gossiping(fakestore.NewMemory())
		mustInstall(t, again, snapshot(t, r))
		if !maps.Equal(dump(again), dump(r)) || again.Index.Digest() != r.Index.Digest() {
			t.Fatal("written out and installed again it is another index")
		}
	})
}

// encodedEntries counts the entries of a snapshot by their bytes: their order is not defined.
func encodedEntries(stream []byte) map[string]int {
	all := make(map[string]int)
	for b := stream[9:]; le.Uint32(b) != 0; {
		n := le.Uint32(b)
		for b = b[4:]; n > 0; n, b = n-1, b[index.FlatLen:] {
			all[string(b[:index.FlatLen])]++
		}
	}
	return all
}

// watchedContext closes waits when its user begins to wait.
type watchedContext struct {
	context.Context
	waits chan struct{}
}

func (c watchedContext) Done() <-chan struct{} {
	close(c.waits)
	return c.Context.Done()
}
