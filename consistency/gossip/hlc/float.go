package hlc

import (
	"math/bits"

	"github.com/attunekv/attune"
)

// Some clients keep a cas unique in a 64-bit float, which rounds away the lower node bits. Two versions of one clock
// still differ then, and so do those of two clocks whose node bits are rounded differently.

// floatBits is the precision of a 64-bit float.
const floatBits = 53

// Rounded returns v after its way through a float.
func Rounded(v uint64) uint64 { return uint64(float64(v)) }

// RoundedNode returns what a float leaves of the node bits of a version that is about as large as near.
func RoundedNode(near attune.Version, node uint64) uint64 {
	return Rounded(uint64(near)&^(Nodes-1)|node) % Nodes
}

// RoundedNodes returns how many results RoundedNode has: 8 until September 2028, 4 until 2037, and 2 until 2054.
func RoundedNodes(near attune.Version) int {
	return Nodes >> max(bits.Len64(uint64(near))-floatBits, 0)
}
