package embedded

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"

	"github.com/zeebo/xxh3"
	"pgregory.net/rapid"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

func testKey(text []byte) attune.Key {
	h := xxh3.Hash128Seed(text, 1)
	return attune.Key{Text: text, Hash: attune.KeyHash{h.Hi, h.Lo}}
}

func numbered(i int) attune.Key { return testKey(fmt.Appendf(nil, "key%08d", i)) }

// TestBulkEmbeddedAgainstMap drives the backend and a map with the same calls. Bursts
// of one size make the free chunks that a later burst of another needs.
func TestBulkEmbeddedAgainstMap(t *testing.T) {
	ctx := context.Background()
	rapid.Check(t, func(t *rapid.T) {
		s := NewIndexed()
		model := map[int]base.Record{}
		keyOf := func(i int) attune.Key {
			return testKey(append([]byte(fmt.Sprint(i)), bytes.Repeat([]byte{byte(i)}, i*7%240)...))
		}
		size := rapid.OneOf(rapid.IntRange(0, 400), rapid.IntRange(0, base.Large+10), rapid.SampledFrom([]int{1700, maxChunk, 3 * maxChunk, 70000}))
		version := attune.Version(0)
		put := func(i, n int) {
			version++
			rec := base.Record{Stamp: base.Stamp{Gen: 1, Version: version}, Value: bytes.Repeat([]byte{byte(version)}, n)}
			if err := s.Put(ctx, keyOf(i), rec); err != nil {
				t.Fatal(err)
			}
			model[i] = rec
		}
		drop := func(i int, text bool) {
			key := keyOf(i)
			if !text {
				key.Text = nil
			}
			if err := s.Delete(ctx, key); err != nil {
				t.Fatal(err)
			}
			delete(model, i)
		}
		index := rapid.IntRange(0, 3000)
		var buf []byte
		t.Repeat(map[string]func(*rapid.T){
			"put": func(t *rapid.T) {
				put(index.Draw(t, "key"), size.Draw(t, "size"))
			},
			"put many": func(t *rapid.T) {
				from, n := index.Draw(t, "from"), size.Draw(t, "size")
				for i := range min(1+4<<20/(n+1), 1000) {
					put(from+i, n)
				}
			},
			"delete": func(t *rapid.T) {
				drop(index.Draw(t, "key"), rapid.Bool().Draw(t, "by text"))
			},
			"delete most": func(t *rapid.T) {
				keep := rapid.Uint64Range(2, 20).Draw(t, "keep one in")
				rng := rand.New(rand.NewPCG(keep, 1))
				for i := range 4000 {
					if _, ok := model[i]; ok && rng.Uint64N(keep) != 0 {
						drop(i, false)
					}
				}
			},
			"get": func(t *rapid.T) {
				i := index.Draw(t, "key")
				rec, err := s.Get(ctx, keyOf(i), buf)
				want, ok := model[i]
				if !ok {
					if !errors.Is(err, base.ErrNotFound) {
						t.Fatalf("get of none: %v, %v", rec.Stamp, err)
					}
					return
				}
				if err != nil || rec.Stamp != want.Stamp || !bytes.Equal(rec.Value, want.Value) {
					t.Fatalf("get: %v, %d bytes, %v; want %v, %d bytes", rec.Stamp, len(rec.Value), err, want.Stamp, len(want.Value))
				}
				if len(rec.Value) < base.Large {
					buf = rec.Value
				}
			},
			"": func(t *rapid.T) {
				if taken := s.taken.Load(); taken > s.bound() {
					t.Fatalf("%d bytes taken, %d used", taken, s.used.Load())
				}
				if err := s.audit(); err != nil {
					t.Fatal(err)
				}
			},
		})
		for i, want := range model {
			rec, err := s.Get(ctx, keyOf(i), nil)
			if err != nil || rec.Stamp != want.Stamp || !bytes.Equal(rec.Value, want.Value) {
				t.Fatalf("in the end: %v, %v", rec.Stamp, err)
			}
		}
		for i := range model {
			drop(i, true)
		}
		if used := s.Used(); used != 0 {
			t.Fatalf("empty, and %d bytes used", used)
		}
	})
}

// heap is the live heap in bytes.
func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // the first may have begun before the last release
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc + m.MSpanInuse)
}

// TestBulkEmbeddedGivesMemoryBack changes what the backend is filled with, at random
// and without a word, and holds it to what Records.Used promises: by its own
// account after every call, and by the heap's now and then.
func TestBulkEmbeddedGivesMemoryBack(t *testing.T) {
	ctx := context.Background()
	before := heap()
	s := NewIndexed()
	if empty := heap() - before; empty > 512<<10 {
		t.Errorf("an empty store takes %d bytes", empty)
	}
	const small = 64 << 20 / 128
	for i := range small + 56<<20/2100 {
		h := numbered(i).Hash
		s.WithHandle(h, func(*Handle, base.Stamp) {})
		s.segments[h[0]%4].stamps[h] = base.Stamp{}
	}
	before = heap() // with the index
	rng := rand.New(rand.NewPCG(1, 1))
	value := make([]byte, base.Large)
	var most int64
	step := func(what string, fn func() error) {
		t.Helper()
		moved := s.drain.moved.Load()
		if err := fn(); err != nil {
			t.Fatal(err)
		}
		if taken := s.taken.Load(); taken > s.bound() {
			t.Fatalf("%s: %d bytes taken for %d used", what, taken, s.used.Load())
		}
		most = max(most, s.drain.moved.Load()-moved)
	}
	settle := func(what string) {
		t.Helper()
		if taken := heap() - before; taken > s.bound() {
			t.Errorf("%s: heap %d for %d used", what, taken, s.used.Load())
		}
		if err := s.audit(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		t.Logf("%-28s %9d used, %9d taken, %9d heap, %d chunks moved so far", what, s.used.Load(), s.taken.Load(), heap()-before, s.drain.moved.Load())
	}
	put := func(what string, i, n int) {
		step(what, func() error {
			return s.Put(ctx, numbered(i), base.Record{Stamp: base.Stamp{Gen: 1, Version: 1}, Value: value[:n]})
		})
	}
	drop := func(what string, from, to int, share float64) {
		for _, i := range rng.Perm(to - from) {
			if rng.Float64() < share {
				step(what, func() error { return s.Delete(ctx, numbered(from+i)) })
			}
		}
	}
	for i := range small {
		put("64 MB of 100 bytes", i, 100)
	}
	settle("64 MB of 100 bytes")
	drop("nine in ten deleted", 0, small, 0.9)
	settle("nine in ten deleted")
	for i := range 56 << 20 / 2100 {
		put("56 MB of 2 KB", small+i, 2048)
	}
	settle("56 MB of 2 KB")
	for i := range 56 << 20 / 2100 {
		put("all overwritten, any size", small+i, rng.IntN(5000))
	}
	settle("all overwritten, any size")
	for i := range 300 {
		put("and some of 30 KB", 1<<25+i, 30000)
	}
	settle("and some of 30 KB")
	drop("nearly all deleted", 0, small+56<<20/2100, 0.99)
	settle("nearly all deleted")
	drop("the rest", 0, small+56<<20/2100, 1)
	drop("the rest", 1<<25, 1<<25+300, 1)
	settle("the rest")
	if s.Used() != 0 {
		t.Errorf("empty, and %d bytes used", s.Used())
	}
	if most >= maxMoves+pageSize/minChunk {
		t.Errorf("one call moved %d chunks", most)
	}
	t.Logf("at most %d chunks moved in one call", most)
	runtime.KeepAlive(s)
}

// TestEmbeddedWhileDraining has readers and writers at work on records that are
// being moved from under them.
func TestEmbeddedWhileDraining(t *testing.T) {
	ctx := context.Background()
	s := NewIndexed()
	const workers, each = 4, 3000
	sizes := []int{20, 100, 700, 1500, 5000, 9000}
	var group sync.WaitGroup
	for w := range workers {
		group.Go(func() {
			rng := rand.New(rand.NewPCG(9, uint64(w)))
			have := map[int]base.Record{} // of the keys that are this worker's alone
			var buf []byte
			verify := func(i int) bool {
				rec, err := s.Get(ctx, numbered(i), buf)
				want, ok := have[i]
				if ok != (err == nil) || rec.Stamp != want.Stamp || !bytes.Equal(rec.Value, want.Value) {
					t.Errorf("key %d: %v, %d bytes, %v; want %v, %d bytes", i, rec.Stamp, len(rec.Value), err, want.Stamp, len(want.Value))
					return false
				}
				buf = rec.Value
				return true
			}
			for _, n := range sizes {
				for i := w * each; i < (w+1)*each; i++ {
					if rng.IntN(2) == 0 {
						rec := base.Record{Stamp: base.Stamp{Gen: 1, Version: attune.Version(rng.Uint64())}, Value: bytes.Repeat([]byte{byte(i)}, n)}
						if err := s.Put(ctx, numbered(i), rec); err != nil {
							t.Error(err)
							return
						}
						have[i] = rec
					}
					if j := w*each + rng.IntN(each); !verify(j) {
						return
					}
				}
				for i := w * each; i < (w+1)*each; i++ {
					if rng.IntN(10) != 0 {
						if err := s.Delete(ctx, attune.Key{Hash: numbered(i).Hash}); err != nil {
							t.Error(err)
							return
						}
						delete(have, i)
					}
					if j := w*each + rng.IntN(each); !verify(j) {
						return
					}
				}
			}
		})
	}
	stop := make(chan struct{})
	scans := make(chan int)
	go func() {
		n := 0
		for {
			select {
			case <-stop:
				scans <- n
				return
			default:
			}
			n++
			s.Stats()
			// The pages of this class are emptied again and again, needed or not.
			s.drain.mu.Lock()
			for c := range s.classes {
				if n, ok := s.claim(uint8(c)); ok {
					s.empty(uint8(c), n)
				}
			}
			s.drain.mu.Unlock()
		}
	}()
	group.Wait()
	close(stop)
	if <-scans == 0 || s.drain.moved.Load() == 0 {
		t.Error("nothing happened meanwhile")
	}
	if err := s.audit(); err != nil {
		t.Fatal(err)
	}
}

// TestEmbeddedMovesEveryKind empties pages of all classes by hand: short
// records, those of many parts, and those whose value is elsewhere.
func TestEmbeddedMovesEveryKind(t *testing.T) {
	ctx := context.Background()
	s := NewIndexed()
	bank := make([]byte, 2*base.Large) // of which each value is some stretch
	rng := rand.NewChaCha8([32]byte{})
	_, _ = rng.Read(bank) // cannot fail
	record := func(i int) base.Record {
		n := []int{1, 4000, 5, base.Large}[i%4]
		return base.Record{Stamp: base.Stamp{Gen: 1, Version: attune.Version(i)}, Value: bank[i%base.Large:][:n+i%5]}
	}
	const n = 24000
	for i := range n {
		if err := s.Put(ctx, numbered(i), record(i)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range n {
		if i%3 != 0 {
			if err := s.Delete(ctx, numbered(i)); err != nil {
				t.Fatal(err)
			}
		}
	}
	moved := map[string]bool{}
	s.drain.mu.Lock()
	for c := range s.classes {
		for {
			page, ok := s.claim(uint8(c))
			if !ok {
				break
			}
			for _, r := range s.drain.found {
				switch b := s.chunk(r.h); {
				case b[offKind] == kindPart:
					moved["part"] = true
				case firstLink(b) != nil:
					moved["with parts"] = true
				case s.larges[r.h] != nil:
					moved["large"] = true
				default:
					moved["short"] = true
				}
			}
			s.empty(uint8(c), page)
		}
	}
	s.drain.mu.Unlock()
	if len(moved) != 4 {
		t.Errorf("only these kinds were moved: %v", moved)
	}
	if err := s.audit(); err != nil {
		t.Fatal(err)
	}
	for i := range n {
		rec, err := s.Get(ctx, numbered(i), nil)
		if i%3 != 0 {
			if !errors.Is(err, base.ErrNotFound) {
				t.Fatalf("deleted %d: %v", i, err)
			}
		} else if want := record(i); err != nil || rec.Stamp != want.Stamp || !bytes.Equal(rec.Value, want.Value) {
			t.Fatalf("record %d: %v, %d bytes, %v", i, rec.Stamp, len(rec.Value), err)
		}
	}
}

// TestEmbeddedOutOfHandles: with no page number left a Put that needs one is
// refused, whatever it had of chunks returned; so is a move, and the page that
// was to be emptied is used again.
func TestEmbeddedOutOfHandles(t *testing.T) {
	ctx := context.Background()
	s := NewIndexed()
	put := func(i, n int) error {
		return s.Put(ctx, numbered(i), base.Record{Stamp: base.Stamp{Gen: 1, Version: 1}, Value: make([]byte, n)})
	}
	const page = pageSize / 120 // records of 100 bytes and such a key
	for i := range 2 * page {
		if err := put(i, 100); err != nil {
			t.Fatal(err)
		}
	}
	if err := put(1000, pageSize/2); err != nil { // half a page of the greatest chunks
		t.Fatal(err)
	}
	first := s.first
	s.first = topLeaves
	for b := range uint64(256) {
		s.overflowOf(attune.KeyHash{b << 56}).first = topLeaves
	}
	if err := put(2000, 100); !errors.Is(err, base.ErrFull) {
		t.Errorf("a chunk more: %v, want ErrFull", err)
	}
	if err := put(2000, base.Large-1); !errors.Is(err, base.ErrFull) {
		t.Errorf("more parts than are free: %v, want ErrFull", err)
	}
	if err := put(1, 300); !errors.Is(err, base.ErrFull) {
		t.Errorf("a greater record: %v, want ErrFull", err)
	}
	if _, err := s.Get(ctx, numbered(1), nil); err != nil {
		t.Errorf("after a Put was refused: %v", err)
	}
	// A page is claimed, then the free chunks it counted on are taken.
	for i := range page {
		if err := s.Delete(ctx, numbered(2*i)); err != nil {
			t.Fatal(err)
		}
	}
	c := s.classFor(headLen + len(numbered(0).Text) + 100)
	s.drain.mu.Lock()
	n, ok := s.claim(c)
	if !ok {
		t.Fatal("half of two pages is free, and none can be emptied")
	}
	taken := 0
	for put(3000+taken, 100) == nil {
		taken++
	}
	if err := s.Delete(ctx, numbered(1)); err != nil {
		t.Fatal(err)
	}
	s.empty(c, n)
	s.drain.mu.Unlock()
	s.first = first
	if taken == 0 {
		t.Error("no chunk was free on the other page")
	}
	if err := s.audit(); err != nil {
		t.Fatal(err)
	}
	for i := range 2 * page {
		if err := put(5000+i, 100); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.audit(); err != nil {
		t.Fatal(err)
	}
}

func TestEmbeddedRefusesKeys(t *testing.T) {
	s := NewIndexed()
	for _, n := range []int{0, base.MaxKey + 1, 255, 256} {
		if err := s.Put(context.Background(), testKey(make([]byte, n)), base.Record{}); !errors.Is(err, base.ErrTooLarge) {
			t.Errorf("a key of %d bytes: %v, want ErrTooLarge", n, err)
		}
	}
}

// TestClassSteps: what rounding up to a class may waste.
// Each shard has a store, and memory-limit counts only the records. So one that has shrunk must keep little else.
func TestSmallStoreKeepsLittleBesidesItsRecords(t *testing.T) {
	ctx, s := context.Background(), NewIndexed()
	const records = 8000
	for i := range records {
		if err := s.Put(ctx, numbered(i), base.Record{Stamp: base.Stamp{Gen: 1, Version: 1}, Value: make([]byte, 1000)}); err != nil {
			t.Fatal(err)
		}
	}
	for i := 0; i < records; i += 5 {
		if err := s.Delete(ctx, numbered(i)); err != nil {
			t.Fatal(err)
		}
	}
	if taken, used := s.taken.Load(), s.Used(); taken-used > 384<<10 {
		t.Errorf("%d KiB are taken for %d KiB of records", taken>>10, used>>10)
	}
}

func TestClassSteps(t *testing.T) {
	var p pool
	p.init()
	for n := minChunk; n <= maxChunk; n++ {
		size := p.classes[p.classFor(n)].size
		if size < n || size-n > max(7, n/8+8) {
			t.Errorf("%d bytes take a chunk of %d", n, size)
		}
	}
	for c := range p.classes {
		cl := &p.classes[c]
		if waste := pageSize - cl.size*cl.perPage; waste*80 > pageSize {
			t.Errorf("pages of %d-byte chunks leave %d bytes unused", cl.size, waste)
		}
	}
	if slack := len(p.classes) * pageCost; slack > 2<<20-256<<10 {
		t.Errorf("%d classes may strand %d bytes", len(p.classes), slack)
	}
}

// After evictions a store has as many free chunks as it may. The only record of another size must still not cost a new
// page each time that it is stored.
func TestSparseStoreReusesAnEmptyPage(t *testing.T) {
	const n = 4000
	s, key := NewIndexed(), testKey([]byte("lock"))
	for i := range n {
		if err := s.Put(t.Context(), numbered(i), base.Record{Value: make([]byte, 1000)}); err != nil {
			t.Fatal(err)
		}
	}
	for i := 0; i < n; i += 3 {
		if err := s.Delete(t.Context(), numbered(i)); err != nil {
			t.Fatal(err)
		}
	}
	var h Handle
	if allocations := testing.AllocsPerRun(100, func() {
		if err := s.Write(&h, key, base.Record{}); err != nil {
			t.Error(err)
		}
		s.forget(&h)
		s.Compact()
	}); allocations != 0 {
		t.Errorf("%v allocations", allocations)
	}
}
