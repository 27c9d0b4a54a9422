package replica

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

func TestCursorVisitsEachRemainingEntryOnce(t *testing.T) {
	var x index
	x.init(1, 1, false)
	s, random := &x.segs[0], rand.New(rand.NewPCG(1, 1))
	for range 10_000 {
		s.insert(attune.KeyHash{0, random.Uint64()}).version = 1
	}
	visits := make(map[attune.KeyHash]int)
	for c := x.Cursor(0, 1); !c.Done(); {
		if n := c.Marks(walkChunk, func(h attune.KeyHash, _ Mark) { visits[h]++ }); n > walkChunk {
			t.Fatalf("%d entries in one step", n)
		}
		for range 50 {
			s.remove(random.Uint32N(s.n))
		}
	}
	for i := range s.n {
		if n := visits[s.at(i).hash]; n != 1 {
			t.Fatalf("an entry was visited %d times", n)
		}
	}
	if len(s.views) != 0 {
		t.Error("the view is still open")
	}
}

// A transfer of what the replica has already changes nothing but Received.
func TestTransferShowsItsProgress(t *testing.T) {
	const n = 100
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	defer backend.Close()
	r := Open(Options{Backend: backend})
	for i := range n {
		text := fmt.Append(nil, i)
		c := attune.Change{Key: attune.Key{Text: text, Hash: r.Hash(text)}, Item: attune.Item{Value: text, Size: len(text)}}
		c.Stamp(1)
		if applied, err := r.Apply(&c); !applied {
			t.Fatal(err)
		}
	}
	snapshot, err := r.IndexSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	var state bytes.Buffer
	if err := snapshot.WriteState(t.Context(), &state); err != nil {
		t.Fatal(err)
	}
	if err := r.ReadState(t.Context(), &state); err != nil || r.Received() != 2*n {
		t.Errorf("received %d entries and records, want %d: %v", r.Received(), 2*n, err)
	}
}
