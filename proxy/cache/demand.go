package cache

import (
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/transport/loan"
)

// wantedAfter is how many reads of a key must have gone to controllers before the proxy asks for it.
const wantedAfter = 3

// demand counts the recent reads of keys without a copy, in a fixed amount of memory. Updates that get lost do no harm.
type demand [1 << 18]atomic.Uint64

// tally is the state of a slot of a demand.
type tally struct {
	tag   uint32 // 24 bits of the ID of its key
	reads uint8
	since uint32 // the millisecond of the first read
}

func (t tally) pack() uint64 { return uint64(t.tag)<<40 | uint64(t.reads)<<32 | uint64(t.since) }

func unpack(n uint64) tally { return tally{uint32(n >> 40), uint8(n >> 32), uint32(n)} }

// note counts a read. It reports whether the key has been read often enough and for long enough to ask for it, and for how long. The
// leader lends it if it has not changed in that time. So a key is rarely lent unless this proxy reads it more often than anyone writes it.
func (d *demand) note(id uint64, now time.Duration) (span time.Duration, isWanted bool) {
	slot, first := &d[id%uint64(len(d))], tally{tag: uint32(id >> 40), reads: 1, since: uint32(now.Milliseconds())}
	was := unpack(slot.Load())
	span = time.Duration(int32(first.since-was.since)) * time.Millisecond // negative if another session has read the clock later
	isRecent := was.reads > 0 && span.Abs() < 2*loan.Rest
	switch {
	case was.tag != first.tag && isRecent: // two hot keys take turns, or neither would get far
	case was.tag != first.tag, was.reads == 0, span.Abs() > loan.Longest:
		slot.Store(first.pack())
	case was.reads+1 < wantedAfter:
		was.reads++
		slot.Store(was.pack())
	case span >= loan.Rest:
		return span, slot.CompareAndSwap(was.pack(), first.pack())
	}
	return span, false
}
