package embedded_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/embedded"
	"github.com/attunekv/attune/kvadapter/storetest"
	"github.com/attunekv/attune/replica"
)

// The shared arena has 40 MiB here, and the replica stores twice as much.
func TestBulkReplicaOutgrowsTheSharedArena(t *testing.T) {
	const keys = 20_000
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	r := replica.Open(replica.Options{Backend: backend})
	records := embedded.ShrinkSharedArena(backend.(*embedded.Store))
	random, version := rand.New(rand.NewPCG(1, 2)), attune.Version(0)
	source, values := storetest.Value(kvadapter.Large+keys, 1), make(map[int][]byte)
	keyOf := func(i int) attune.Key {
		text := fmt.Append(nil, i)
		return attune.Key{Text: text, Hash: r.Hash(text)}
	}
	write := func(i int, value []byte) {
		version++
		c := attune.Change{Key: keyOf(i), Item: attune.Item{Value: value, Size: len(value), Deleted: value == nil}, Prior: attune.AnyVersion}
		c.Stamp(version)
		if _, err := r.Apply(&c); err != nil {
			t.Fatal(err)
		}
		values[i] = value
	}
	check := func() {
		for i, want := range values {
			it, err := r.Get(t.Context(), keyOf(i), nil, false)
			rec, _ := backend.Get(t.Context(), keyOf(i), nil)
			if err != nil || !bytes.Equal(it.Value, want) || !bytes.Equal(rec.Value, want) {
				t.Fatalf("key %d: %d and %d bytes, want %d with the same content: %v", i, len(it.Value), len(rec.Value), len(want), err)
			}
		}
	}
	sizes := []int{100, 2000, 9000, 9000, kvadapter.Large}
	for n := range 3 * keys {
		write(n%keys, source[n%keys:][:sizes[random.IntN(len(sizes))]])
	}
	check()
	for n, i := range random.Perm(keys) {
		write(i, nil)
		if n == keys/2 { // records have moved
			check()
		}
	}
	if records.Used() != 0 {
		t.Errorf("an empty backend uses %d bytes", records.Used())
	}
}
