// Package sketch finds the heaviest names of a stream, in a fixed amount of memory.
//
// The method is Space-Saving (Metwally, Agrawal and El Abbadi, 2005): a name without a slot takes the slot of the
// lightest name, and inherits its weight. Here a hash first selects a bucket of eight slots, and only these compete, so
// an update takes constant time and needs no heap. A name keeps its slot if it has more than an eighth of the weight of
// its bucket.
package sketch

import (
	"iter"
	"unsafe"

	"github.com/zeebo/xxh3"
)

const ways = 8

// Heavy keeps a value of type V for each of the heaviest names. It is used by one goroutine at a time.
type Heavy[V any] struct {
	seed      uint64
	buckets   []bucket[V]
	nameBytes int64 // the capacity of all names
}

type bucket[V any] struct {
	tags    [ways]uint32  // bits of the hashes, which save comparing names
	weights [ways]float64 // upper bounds; 0 marks a free slot
	names   [ways][]byte
	values  [ways]V
}

// New returns a sketch with at least the given number of slots. seed keys its hash.
func New[V any](slots int, seed uint64) *Heavy[V] {
	return &Heavy[V]{seed: seed, buckets: make([]bucket[V], (slots+ways-1)/ways)}
}

// Add adds a positive weight to a name, and returns its value for the caller to update. The value is zero if the name
// had no slot, so what the caller counts in it is a lower bound.
func (h *Heavy[V]) Add(name []byte, weight float64) *V {
	hash := xxh3.HashSeed(name, h.seed)
	b, tag := &h.buckets[hash>>32*uint64(len(h.buckets))>>32], uint32(hash)
	lightest := 0
	for i := range ways {
		if b.tags[i] == tag && b.weights[i] > 0 && string(b.names[i]) == string(name) {
			b.weights[i] += weight
			return &b.values[i]
		}
		if b.weights[i] < b.weights[lightest] {
			lightest = i
		}
	}
	kept := b.names[lightest]
	if cap(kept) < len(name) {
		h.nameBytes -= int64(cap(kept))
		kept = make([]byte, 0, (len(name)+15)/16*16)
		h.nameBytes += int64(cap(kept))
	}
	b.tags[lightest], b.names[lightest] = tag, append(kept[:0], name...)
	b.weights[lightest] += weight
	b.values[lightest] = *new(V)
	return &b.values[lightest]
}

// All yields the names that have a slot, with their values, in no order. A name is valid until the next Add.
func (h *Heavy[V]) All() iter.Seq2[[]byte, V] {
	return func(yield func([]byte, V) bool) {
		for i := range h.buckets {
			b := &h.buckets[i]
			for slot := range ways {
				if b.weights[slot] > 0 && !yield(b.names[slot], b.values[slot]) {
					return
				}
			}
		}
	}
}

// Reset frees all slots, and keeps their memory.
func (h *Heavy[V]) Reset() {
	for i := range h.buckets {
		clear(h.buckets[i].weights[:])
	}
}

// Memory returns the bytes that the sketch takes.
func (h *Heavy[V]) Memory() int64 {
	return int64(len(h.buckets))*int64(unsafe.Sizeof(bucket[V]{})) + h.nameBytes
}
