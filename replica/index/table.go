package index

import (
	"iter"
	"math/bits"
	"slices"
)

// table finds the positions of a segment's entries by the low 56 bits of a hash. It is a hash table with linear
// probing. A slot is 0 if it is empty, and otherwise holds, from the highest bit down:
//
//	distance  4 bits: from the slot where probing begins, up to farthest
//	tag       bits of the hash, as many as the position leaves
//	position  + 1, in as many bits as the length of the table has
//
// So a lookup rarely reads an entry other than the one it finds, and a removal rarely reads any.
type table []uint32

const (
	minSlots      = 8
	maxSlots      = slotContent // with all segments, enough for 2.4 TiB of entries
	distanceShift = 28
	farthest      = 1<<(32-distanceShift) - 1
	slotContent   = 1<<distanceShift - 1
)

// newTable returns a table that n entries fill about half.
func newTable(n uint32) table {
	size := min(max(minSlots, int(n)*7/4), maxSlots)
	t := slices.Grow(table(nil), size)
	if n < staggerFrom/2 { // rounding up would give larger tables equal sizes again
		size = cap(t)
	}
	return t[:size]
}

// full and sparse report whether the table is to be replaced when it has n entries.
func (t table) full(n uint32) bool   { return int(n)*4 >= len(t)*3 && len(t) < maxSlots }
func (t table) sparse(n uint32) bool { return int(n)*3 < len(t) && len(t) > minSlots }

// home is the slot where probing begins.
func (t table) home(hash uint64) int { return int(uint64(uint32(hash)) * uint64(len(t)) >> 32) }

func (t table) after(slot int) int {
	slot++
	if slot == len(t) {
		return 0
	}
	return slot
}

// between is the number of steps from one slot to another.
func (t table) between(from, to int) int {
	if to < from {
		to += len(t)
	}
	return to - from
}

// positions returns the mask of the position bits in a slot.
func (t table) positions() uint32 { return 1<<bits.Len(uint(len(t))) - 1 }

func (t table) tag(hash uint64) uint32 { return uint32(hash>>28) & slotContent &^ t.positions() }

func (t table) set(slot int, content uint32, distance int) {
	t[slot] = uint32(min(distance, farthest))<<distanceShift | content&slotContent
}

// candidates yields the positions that may have hash.
func (t table) candidates(hash uint64) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		tag, positions := t.tag(hash), t.positions()
		for slot := t.home(hash); t[slot] != 0; slot = t.after(slot) {
			if p := t[slot]&slotContent ^ tag; p <= positions && !yield(p-1) {
				return
			}
		}
	}
}

// add adds a position, unless the table has it.
func (t table) add(hash uint64, position uint32) {
	slot, distance := t.home(hash), 0
	for ; t[slot] != 0; slot = t.after(slot) {
		if t[slot]&t.positions() == position+1 {
			return
		}
		distance++
	}
	t.set(slot, t.tag(hash)|(position+1), distance)
}

// slotOf returns the slot of a position, which must be in the table.
func (t table) slotOf(hash uint64, position uint32) int {
	slot, positions := t.home(hash), t.positions()
	for t[slot]&positions != position+1 {
		slot = t.after(slot)
	}
	return slot
}

// move records that the entry with that hash has moved from one position to another.
func (t table) move(hash uint64, from, to uint32) { t[t.slotOf(hash, from)] += to - from }

// remove removes a position, and moves later slots back, so that probing still reaches them.
func (t table) remove(position uint32, hashAt func(position uint32) uint64) {
	hole := t.slotOf(hashAt(position), position)
	for slot := t.after(hole); t[slot] != 0; slot = t.after(slot) {
		distance := int(t[slot] >> distanceShift)
		if distance == farthest {
			distance = t.between(t.home(hashAt(t[slot]&t.positions()-1)), slot)
		}
		if gap := t.between(hole, slot); gap <= distance {
			t.set(hole, t[slot], distance-gap)
			hole = slot
		}
	}
	t[hole] = 0
}
