package cluster

import (
	"bytes"
	"testing"
)

// A buffer that is used again must hold exactly its new content, whatever it held before.
func TestBuffersHoldTheirCopies(t *testing.T) {
	for round := range 3 {
		for _, size := range []int{1, 1<<leastBuffer - 1, 1 << leastBuffer, 1<<leastBuffer + 1, 1 << mostBuffer, 1<<mostBuffer + 1} {
			content := bytes.Repeat([]byte{byte(round + size)}, size)
			buf := copyToBuffer(content)
			if !bytes.Equal(*buf, content) || &(*buf)[0] == &content[0] || cap(*buf) > max(2*size, 1<<leastBuffer) {
				t.Errorf("%d bytes are %d in a buffer of %d, or no copy", size, len(*buf), cap(*buf))
			}
			recycleBuffer(buf)
		}
	}
}
