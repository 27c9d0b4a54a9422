package curve

// cause is why a get missed.
type cause uint8

const (
	neverStored cause = iota
	expired
	evicted
	deleted
	numCauses
)

// history records, for keys that are no longer in any simulated cache, why their items are gone. A bucket has four
// 16-bit entries, with the newest in the lowest bits. An entry holds 14 bits of the hash and 2 bits for the cause.
// A new entry displaces the oldest.
type history [1 << 15]uint64

func (h *history) bucket(hash uint64) (bucket *uint64, tag uint64) {
	return &h[hash%uint64(len(h))], hash >> 15 & (1<<14 - 1)
}

func (h *history) put(hash uint64, why cause) {
	bucket, tag := h.bucket(hash)
	*bucket = *bucket<<16 | tag<<2 | uint64(why)
}

// get returns the recorded cause for a key, or neverStored if the key has no entry or its entry was displaced.
func (h *history) get(hash uint64) cause {
	bucket, tag := h.bucket(hash)
	for entries := *bucket; entries != 0; entries >>= 16 {
		if entries&0xffff>>2 == tag {
			return cause(entries & 3)
		}
	}
	return neverStored
}

// flushes remembers when prefixes were flushed. The sample has no text of keys, so a flushed item is recognized when a
// get misses it.
type flushes struct {
	at      map[string]int64 // unix milliseconds, by prefix
	lengths [256]bool        // lengths[n] is true if a prefix in at has n bytes
}

// maxFlushes bounds the number of recorded prefixes. One more flush discards all of them.
const maxFlushes = 1024

func (f *flushes) add(prefix []byte, at int64) {
	if len(prefix) >= len(f.lengths) {
		return
	}
	if f.at == nil || len(f.at) >= maxFlushes {
		*f = flushes{at: make(map[string]int64)}
	}
	f.at[string(prefix)] = at
	f.lengths[len(prefix)] = true
}

// between reports whether a key was flushed between two times, in unix milliseconds.
func (f *flushes) between(key []byte, from, to int64) bool {
	if f.at == nil {
		return false
	}
	for n, used := range f.lengths[:min(len(key)+1, len(f.lengths))] {
		if !used {
			continue
		}
		if at, ok := f.at[string(key[:n])]; ok && from <= at && at <= to {
			return true
		}
	}
	return false
}
