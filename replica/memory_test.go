package replica

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

func openEmbedded(t *testing.T) *Replica {
	b, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	return Open(Options{Backend: b, Gen: 1})
}

func backendStat(r *Replica, name string) int64 {
	for _, s := range r.backend.(kvadapter.Statter).Stats() {
		if s.Name == name {
			return s.Value
		}
	}
	return -1
}

func deleteOf(key attune.Key, v attune.Version) *attune.Change {
	return &attune.Change{Key: key, Item: attune.Item{Deleted: true, Version: v}, Prior: attune.AnyVersion}
}

// Items stay readable while their records are moved and the index is replaced, and no record leaks.
func TestRecordsFollowTheirEntries(t *testing.T) {
	const n, every = 6000, 10
	r, peer := openEmbedded(t), openEmbedded(t)
	key := func(i int) attune.Key { return keyOf(r, fmt.Sprint(i)) }
	value := func(i int) string { return strings.Repeat(string(rune('a'+i%26)), []int{0, 700, 5000}[i%3]) }
	for i := 0; i < n; i += every {
		mustApply(t, peer, put(key(i), attune.Version(i+1), value(i)))
	}
	entries := snapshot(t, peer)
	for name, remove := range map[string]func(){
		"install": func() { mustInstall(t, r, entries) },
		"delete": func() {
			for i := range n {
				if i%every != 0 {
					mustApply(t, r, deleteOf(key(i), n+1))
				}
			}
		},
	} {
		r = openEmbedded(t)
		for i := range n {
			mustApply(t, r, put(key(i), attune.Version(i+1), value(i)))
		}
		var stop atomic.Bool
		var reader sync.WaitGroup
		reader.Go(func() {
			for last := false; !last; {
				last = stop.Load()
				for i := 0; i < n; i += every {
					for step := range index.PrefetchSteps {
						r.Prefetch(key(i).Hash, step)
					}
					if it, err := r.Get(t.Context(), key(i), nil, true); err != nil || string(it.Value) != value(i) {
						t.Errorf("%s: key %d has %d bytes, %v", name, i, len(it.Value), err)
						return
					}
				}
			}
		})
		remove()
		stop.Store(true)
		reader.Wait()
		audit(t, r)
		if used := r.memory.Used(); used != peer.memory.Used() || backendStat(r, "chunks_moved") == 0 || backendStat(r, "bytes_taken") > used*108/100+2<<20 {
			t.Errorf("%s: %v, want %d bytes used", name, r.backend.(kvadapter.Statter).Stats(), peer.memory.Used())
		}
	}
}

func TestScanListsOnceWhileEntriesMove(t *testing.T) {
	const n = 5000
	r := openEmbedded(t)
	for i := range n {
		mustApply(t, r, put(keyOf(r, fmt.Sprint("stays", i)), 1, ""))
		mustApply(t, r, put(keyOf(r, fmt.Sprint("other", i)), 1, ""))
	}
	rng, seen, calls := rand.New(rand.NewPCG(1, 1)), map[string]bool{}, 0
	err := r.Scan(t.Context(), func(key []byte, _ attune.Item) bool {
		if key[0] == 's' {
			seen[string(key)] = true
			calls++
		} else {
			mustApply(t, r, deleteOf(keyOf(r, string(key)), 2))
			mustApply(t, r, put(keyOf(r, fmt.Sprint("other", rng.Uint64())), 1, ""))
		}
		return true
	})
	if err != nil || len(seen) != n || calls != n {
		t.Errorf("%d keys in %d calls, want %d; %v", len(seen), calls, n, err)
	}
}

// A record has no stamp: only the index keeps its bytes from being served for another version of the same size.
func TestRecordsOfOtherVersionsAreFreed(t *testing.T) {
	touch := func(r *Replica) *attune.Change {
		return &attune.Change{Key: keyOf(r, "k"), Item: attune.Item{Version: 3, Stored: 2, CAS: 2, Size: 3}, Prior: attune.AnyVersion}
	}
	for name, supersede := range map[string]func(r *Replica){
		"install": func(r *Replica) {
			peer := openEmbedded(t)
			mustApply(t, peer, put(keyOf(peer, "k"), 2, "new"))
			mustInstall(t, r, snapshot(t, peer))
		},
		"touch":        func(r *Replica) { mustApply(t, r, touch(r)) },
		"merged touch": func(r *Replica) { mustMerge(t, r, *touch(r)) },
		"failed write": func(r *Replica) {
			if _, err := r.Apply(put(attune.Key{Hash: keyOf(r, "k").Hash}, 2, "new")); err == nil {
				t.Error("a record without a key was stored")
			}
		},
	} {
		r := Open(Options{Backend: embedded(t), Gen: 1, Tombstones: name == "merged touch"})
		mustApply(t, r, put(keyOf(r, "k"), 1, "old"))
		supersede(r)
		if it, err := r.Get(t.Context(), keyOf(r, "k"), nil, false); !errors.Is(err, ErrMissing) || backendStat(r, "records") != 0 {
			t.Errorf("%s: %q, %v, %d records", name, it.Value, err, backendStat(r, "records"))
		}
	}
}

func TestMemoryOfAnItem(t *testing.T) {
	const n = 100_000
	r := openEmbedded(t)
	empty := r.Room.Usage()
	requireOverhead := func(what string, most int64) {
		t.Helper()
		audit(t, r)
		if each := (r.Room.Usage()-empty)/n - 12 - 100; each > most {
			t.Errorf("%s: %d bytes besides key and value, want at most %d", what, each, most)
		}
	}
	key := func(i int) attune.Key { return keyOf(r, fmt.Sprintf("%012d", i)) }
	setAll := func(v attune.Version) {
		for i := range n {
			mustApply(t, r, put(key(i), v, filler[:100]))
		}
	}
	setAll(1)
	requireOverhead("set", 70)
	for i := range n {
		item := attune.Item{Version: 2, Stored: 1, CAS: uint64(i), Flags: uint32(i), Size: 100}
		mustApply(t, r, &attune.Change{Key: key(i), Item: item, Prior: 1})
	}
	requireOverhead("touched", 70+30)
	for i := range n { // entries and origins move
		if i%2 == 0 {
			mustApply(t, r, deleteOf(key(i), 3))
		} else if it := mustGet(t, r, key(i), filler[:100]); it.Stored != 1 || it.CAS != uint64(i) || it.Flags != uint32(i) {
			t.Fatalf("key %d: %+v", i, it)
		}
	}
	setAll(4)
	requireOverhead("set again", 70)
}
