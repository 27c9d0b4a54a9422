package valkey

import (
	"encoding/binary"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

// Servers may list a name twice, and a Scanner must not.

// seenNames remembers the hashes of at least the last recentNames names. That is enough for one server. If it shrinks its
// table, it returns the names of the bucket at the cursor again, which has absorbed the buckets that were listed last
// (dictScan in its dict.c).
type seenNames struct {
	newer, older map[uint64]struct{}
}

const recentNames = 3 * valkeyPage

// add reports whether name is new.
func (s *seenNames) add(name string) bool {
	if s.newer == nil || len(s.newer) == recentNames {
		s.newer, s.older = make(map[uint64]struct{}), s.newer
	}
	h := xxh3.HashString(name)
	_, inNewer := s.newer[h]
	_, inOlder := s.older[h]
	s.newer[h] = struct{}{}
	return !inNewer && !inOlder
}

// clusterSlots is the number of hash slots of a Cluster.
const clusterSlots = 16384

// firstPass selects the names for the first pass over a Cluster. It takes each slot from one primary only, so it needs to
// remember no more than for one server. Only a second pass needs all names, whose hashes wait in the temporary file.
type firstPass struct {
	file      *spill.File // may be nil
	recent    seenNames
	source    [clusterSlots]uint16 // 1 + the primary on which the slot was met first
	postponed bool                 // a name was left to the second pass
	hashes    spill.Buffer
	names     int // in hashes
}

// add reports whether to list a name now.
func (p *firstPass) add(primary int, slot uint16, name string) bool {
	source := &p.source[slot%clusterSlots]
	if *source == 0 {
		*source = uint16(1 + primary)
	}
	if int(*source) != 1+primary {
		p.postponed = true
		return false
	}
	if !p.recent.add(name) {
		return false
	}
	p.names++
	p.hashes.Tail = binary.LittleEndian.AppendUint64(p.hashes.Tail, xxh3.HashString(name))
	if len(p.hashes.Tail) >= fleet.SpillPiece {
		p.hashes.Spill(p.file)
	}
	return true
}

// secondPass selects the names that the first pass has not listed.
type secondPass struct {
	listed []uint64 // the hashes of the first pass, ascending
	added  map[uint64]bool
}

// next returns the second pass, or the error of the temporary file.
func (p *firstPass) next() (*secondPass, error) {
	listed := make([]uint64, 0, p.names)
	for piece, err := range p.hashes.Read() {
		if err != nil {
			return nil, err
		}
		for h := range slices.Chunk(piece, 8) {
			listed = append(listed, binary.LittleEndian.Uint64(h))
		}
	}
	slices.Sort(listed)
	return &secondPass{listed, make(map[uint64]bool)}, nil
}

// add reports whether name is new.
func (p *secondPass) add(name string) bool {
	h := xxh3.HashString(name)
	if _, listed := slices.BinarySearch(p.listed, h); listed || p.added[h] {
		return false
	}
	p.added[h] = true
	return true
}
