package prefetch

import (
	"testing"
	"unsafe"
)

// A prefetch is a hint: it changes nothing, and accepts any address.
func TestLineNeverFaults(t *testing.T) {
	b := [2]byte{1, 2}
	Line(unsafe.Pointer(&b))
	Line(nil)
	if b != [2]byte{1, 2} {
		t.Error(b)
	}
}
