package cluster

import (
	"math/bits"
	"sync"
)

// The copies that [Bus.SendJoined] makes are reused once their frames are written. Under load they would otherwise be
// most of a controller's garbage.

// The sizes of reused buffers are the powers of two from 1<<leastBuffer to 1<<mostBuffer bytes.
const leastBuffer, mostBuffer = 8, 17

var buffers [mostBuffer + 1]sync.Pool // of *[]byte, by the logarithm of their capacity

// copyToBuffer returns a copy of b, which must not be empty. Pass it to recycleBuffer after its last use.
func copyToBuffer(b []byte) *[]byte {
	size := max(bits.Len(uint(len(b)-1)), leastBuffer)
	if size > mostBuffer {
		return new(append([]byte(nil), b...))
	}
	buf, ok := buffers[size].Get().(*[]byte)
	if !ok {
		buf = new(make([]byte, 0, 1<<size))
	}
	*buf = append((*buf)[:0], b...)
	return buf
}

// recycleBuffer takes back the result of copyToBuffer. It does nothing for nil.
func recycleBuffer(buf *[]byte) {
	if buf != nil && cap(*buf) <= 1<<mostBuffer {
		buffers[bits.Len(uint(cap(*buf)-1))].Put(buf)
	}
}
