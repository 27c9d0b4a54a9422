package valkey

import (
	"math"
	"math/bits"

	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/header"
)

// valkeyKeyOverhead is the memory of a key in Redis 7 besides its two strings, in bytes: an object, and in each of the
// tables of keys and of expiration times an entry and two buckets. Later releases and Valkey need less.
const valkeyKeyOverhead = 16 + 2*(32+2*8)

// valkeyCost returns the Cost of records whose names have a prefix of that length.
func valkeyCost(prefix int) base.Cost {
	return func(key, value int) int64 {
		return valkeyKeyOverhead + valkeyString(prefix+key) + valkeyString(header.Size+value)
	}
}

// valkeyString returns the memory of a string of n bytes, with the header and the terminator of sds.h. A string of
// 32 KiB or more keeps the buffer in which it arrived, with its line end.
func valkeyString(n int) int64 {
	if n >= 32<<10 {
		n += len("\r\n")
	}
	switch {
	case n <= math.MaxUint8:
		return allocated(3 + n + 1)
	case n <= math.MaxUint16:
		return allocated(5 + n + 1)
	}
	return allocated(9 + n + 1)
}

// allocated rounds a size up to a size class of jemalloc, which has four for each doubling, at least 16 bytes apart.
func allocated(size int) int64 {
	step := 1 << max(bits.Len(uint(size-1))-3, 4)
	return int64((size + step - 1) / step * step)
}
