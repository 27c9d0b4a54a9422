package state

import "github.com/attunekv/attune"

// filterProbes is how many bits a key sets in a keyFilter. With 4 bytes per key, the filter then reports one in 40,000 other
// keys as present; with 1 byte per key, one in 46.
const filterProbes = 6

// keyFilter is a Bloom filter of a fixed size. It never forgets a key, but the more keys it holds, the more often it reports
// a key that was not added. A nil filter is empty, and cannot be added to.
type keyFilter []uint64

// newKeyFilter returns an empty filter of about the given size in bytes.
func newKeyFilter(bytes int) keyFilter { return make(keyFilter, max(bytes/8, 1)) }

func (f keyFilter) bytes() int { return 8 * len(f) }

func (f keyFilter) add(h attune.KeyHash) {
	for probe := range uint64(filterProbes) {
		word, mask := f.locate(h, probe)
		f[word] |= mask
	}
}

func (f keyFilter) mayContain(h attune.KeyHash) bool {
	if f == nil {
		return false
	}
	for probe := range uint64(filterProbes) {
		word, mask := f.locate(h, probe)
		if f[word]&mask == 0 {
			return false
		}
	}
	return true
}

// locate returns the position of one of the bits of a key.
func (f keyFilter) locate(h attune.KeyHash, probe uint64) (word, mask uint64) {
	bit := (h[0] + probe*h[1]) % uint64(64*len(f))
	return bit / 64, 1 << (bit % 64)
}
