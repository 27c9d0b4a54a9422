package budget

import (
	"strings"
	"unsafe"
)

// Uncleared returns size bytes of new memory with arbitrary content, for a caller that overwrites all of it. Clearing
// it, as make does, would take a tenth of the time of a large set.
func Uncleared(size int) []byte {
	// A strings.Builder is the only allocator of the standard library that does not clear. Writing to its buffer is
	// safe here, because nothing keeps the string.
	var b strings.Builder
	b.Grow(size)
	b.WriteByte(0) // an empty string need not point to the buffer
	return unsafe.Slice(unsafe.StringData(b.String()), size)
}
