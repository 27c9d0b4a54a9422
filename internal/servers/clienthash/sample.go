package clienthash

import (
	"cmp"
	"math"
	"slices"
	"strings"
)

const (
	// deviations is by how many standard deviations a Sample must differ from that of a complete list. For independent
	// ranks, the chance of that is below 1 in 10^10.
	deviations = 6.5
	// dalliDeviations replaces that for Dalli. Its CRC can put similar keys into a few clusters, which in rare cases exceeds even this.
	dalliDeviations = 2 * deviations
	// leastShare is the smallest share of lacking keys that counts, as no hash function is perfectly uniform.
	leastShare = 0.01
)

// unevenFunctions do not spread similar keys evenly over a ring, so that ranks are not independent.
var unevenFunctions = []string{"crc", "fnv1_32", "fnv1a_32", "fnv1_64", "fnv1a_64"}

// Sample tells from the keys on the servers of a list whether the clients use further servers.
//
// With a consistent hash, a further server moves no key between the listed ones. But it takes the keys that they hold most
// weakly: those far from their point on the ring, or with a low score. The rank of a key is the share of its server's
// possible keys that are held more weakly. Ranks are uniform between 0 and 1 if the list is complete, so the mean of -ln(rank)
// is 1. Otherwise low ranks are rare, and the mean is lower by about the share of the keys that are elsewhere.
//
// The zero value ignores all keys.
type Sample struct {
	hashing *Hashing
	limit   float64          // in standard deviations
	ranks   map[float64]bool // keys with the same hash, as with a hash tag, count once
	sum     float64          // of -ln(rank)
}

// NewSample returns an empty Sample of the keys of h.
func (h *Hashing) NewSample() Sample {
	a, _, _ := lookUp(h.Hash) // New has checked it
	_, chosen, _ := strings.Cut(h.Hash, ":")
	if h.build().rank == nil || slices.Contains(unevenFunctions, cmp.Or(chosen, a.function)) {
		return Sample{}
	}
	limit := deviations
	if a.name == "dalli" {
		limit = dalliDeviations
	}
	return Sample{hashing: h, limit: limit, ranks: make(map[float64]bool)}
}

// CanTell reports whether the hash lets keys show that a server is missing.
func (s *Sample) CanTell() bool { return s.hashing != nil }

// Add counts a key that was found on the server that [Hashing.Pick] returns. The caller bounds the number of keys.
func (s *Sample) Add(key []byte) {
	if !s.CanTell() {
		return
	}
	rank := s.hashing.build().rank(s.hashing.hashed(key))
	if rank > 0 && !s.ranks[rank] {
		s.ranks[rank] = true
		s.sum -= math.Log(rank)
	}
}

// LacksServer reports whether the keys were distributed over more servers than the list has. If one of n equal servers is
// missing, that takes about 100·n² keys on the others, or four times as many with Dalli.
func (s *Sample) LacksServer() bool {
	keys := float64(len(s.ranks))
	return keys > 0 && 1-s.sum/keys > max(s.limit/math.Sqrt(keys), leastShare)
}

// sectionsOf returns the lengths of each server's sections of a ring, whose points are sorted.
func sectionsOf(points []point) map[int][]uint32 {
	sections, previous := make(map[int][]uint32), points[len(points)-1]
	for _, p := range points {
		sections[p.server] = append(sections[p.server], p.at-previous.at)
		previous = p
	}
	return sections
}

// shareBeyond returns the share of some sections that is further than distance from the end of its section.
func shareBeyond(sections []uint32, distance uint32) float64 {
	var beyond, total uint64
	for _, length := range sections {
		beyond += uint64(length - min(length, distance))
		total += uint64(length)
	}
	return float64(beyond) / float64(total)
}
