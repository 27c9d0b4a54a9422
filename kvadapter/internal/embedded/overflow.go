package embedded

import (
	"sync/atomic"

	"github.com/attunekv/attune"
)

// A handle has 32 bits, which reach 160 GiB. All keys share an arena with the lower 140 GiB. Once that is full, the keys
// whose hashes have the same first byte get an overflow arena, and each of these has the upper 20 GiB for itself: 5 TiB
// together. They are not made sooner, as each arena leaves a page partly empty in every class.

const sharedLeaves = topLeaves / 8 * 7

// FirstOverflowHandle is the lowest Handle whose record belongs to kvadapter.Overflowing.Overflow.
const FirstOverflowHandle Handle = sharedLeaves << leafBits << slotBits

type overflowArenas [256]atomic.Pointer[arena]

// Overflow implements Overflowing.
func (a *arena) Overflow(key attune.KeyHash) Records { return a.overflowOf(key) }

// overflowOf returns the overflow arena of a key, and makes it if necessary.
func (a *arena) overflowOf(key attune.KeyHash) *arena {
	if a.overflow.Load() == nil {
		a.overflow.CompareAndSwap(nil, new(overflowArenas))
	}
	slot := &a.overflow.Load()[key[0]>>56]
	if slot.Load() == nil {
		slot.CompareAndSwap(nil, newArena(a.index, a.totals, sharedLeaves, topLeaves))
	}
	return slot.Load()
}

// arenaOf returns the arena that has the record h of a key.
func (a *arena) arenaOf(key attune.KeyHash, h Handle) *arena {
	if h < FirstOverflowHandle {
		return a
	}
	return a.overflowOf(key)
}

// nextOverflow returns the overflow arenas in turn, and nil for one that does not exist.
func (a *arena) nextOverflow() *arena {
	all := a.overflow.Load()
	if all == nil {
		return nil
	}
	return all[uint8(a.turn.Add(1))].Load()
}
