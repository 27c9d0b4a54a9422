package state

import "github.com/attunekv/attune"

const (
	// blindBytes is the memory of a key in blindWrites, with the free slots of a map that has just grown.
	blindBytes = 40
	// blindKeys is the most keys in a generation of blindWrites. Every set writes to it, so it should fit the CPU's cache.
	blindKeys = 4096
)

// blindWrites has the seq of the last local set or delete of the keys that were written last, by one half of their
// hash. It has two generations, so that none needs a scan.
type blindWrites struct{ young, old map[uint64]uint64 }

// put records a write. limit is in bytes.
func (b *blindWrites) put(h attune.KeyHash, seq uint64, limit int) {
	if len(b.young) >= min(blindKeys, limit/(2*blindBytes)) {
		b.young, b.old = b.old, b.young
		clear(b.young)
	}
	if b.young == nil {
		b.young = make(map[uint64]uint64)
	}
	b.young[h[1]] = seq
}

func (b *blindWrites) bytes() int { return (len(b.young) + len(b.old)) * blindBytes }

// LastBlind returns the seq of the last local set or delete of a key, or 0 if none is remembered. For a forgotten key it
// does not guess, as commands would then wait for the writes of other keys.
func (s *State) LastBlind(h attune.KeyHash) uint64 {
	return max(s.blind.young[h[1]], s.blind.old[h[1]])
}
