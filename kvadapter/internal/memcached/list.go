package memcached

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

// memcachedList holds the keys of one server, most of them in the temporary file. Without that file, keys may exceed bound
// bytes of memory. It then holds only the keys whose checksum is in a range that is narrow enough to fit.
type memcachedList struct {
	file    *spill.File // may be nil
	bound   int
	wanted  func(key []byte) bool // filters the keys that are not hashed; nil keeps all
	foreign bool                  // also keep keys that cannot be the stored key of a record
	from    uint64                // the range's first checksum
	to      uint64                // the range's end, exclusive; 0 before the first listing
	entries spill.Buffer          // 1 key length | 4 size of the item | key
}

const (
	listHead = 5
	// listEnd is greater than every checksum.
	listEnd = 1 << 32
)

func cutListEntry(b []byte) (entry, rest []byte) {
	n := listHead + int(b[0])
	return b[:n], b[n:]
}

// begin empties the list, and extends its range to all remaining checksums.
func (l *memcachedList) begin() {
	l.to = listEnd
	l.entries.Free()
}

// next advances to the remaining range, and reports whether there is one.
func (l *memcachedList) next() bool {
	l.from = l.to
	return l.to != listEnd
}

func (l *memcachedList) has(name []byte) bool {
	sum := uint64(crc32.ChecksumIEEE(name))
	return l.from <= sum && sum < l.to
}

// add appends a key if it is wanted and in the range. It then halves the range until the keys fit into the bound.
func (l *memcachedList) add(name []byte, size uint32) {
	filtered := l.wanted != nil && name[0] != memcachedHashed
	if !l.has(name) || (filtered && !l.wanted(name)) {
		return
	}
	l.entries.Tail = append(l.entries.Tail, byte(len(name)))
	l.entries.Tail = binary.LittleEndian.AppendUint32(l.entries.Tail, size)
	l.entries.Tail = append(l.entries.Tail, name...)
	if len(l.entries.Tail) >= fleet.SpillPiece {
		l.entries.Spill(l.file)
	}
	for len(l.entries.Tail) > l.bound && l.to-l.from > 1 {
		l.to = l.from + (l.to-l.from)/2
		l.entries.Tail = l.inRange(l.entries.Tail)
	}
}

// inRange removes the entries outside the range, in place.
func (l *memcachedList) inRange(entries []byte) []byte {
	kept := entries[:0]
	for len(entries) > 0 {
		var entry []byte
		entry, entries = cutListEntry(entries)
		if l.has(entry[listHead:]) {
			kept = append(kept, entry...)
		}
	}
	return kept
}

// pieces yields the entries. The range may have become narrower since some were spilled.
func (l *memcachedList) pieces(yield func([]byte, error) bool) {
	for piece, err := range l.entries.Read() {
		if !yield(l.inRange(piece), err) {
			return
		}
	}
}
