package sketch

import (
	"encoding/binary"
	"math"

	"github.com/zeebo/xxh3"
)

// MaxCells is the most cells of a set that this package supports. They take 8 GiB.
const MaxCells = 1 << 28

// Secret keys the checksum of items. Sketches with different secrets cannot be compared,
// so all controllers of a cluster share one. Without it an attacker cannot choose items
// that cancel out.
type Secret uint64

// sum is the checksum of an item, which also decides on the cells it is in.
func (s Secret) sum(it Item) uint64 {
	var b [16]byte
	binary.LittleEndian.PutUint64(b[:8], it.Key)
	binary.LittleEndian.PutUint64(b[8:], it.Mark)
	return xxh3.HashSeed(b[:], uint64(s))
}

// walk iterates over the cells of one item, from cell 0 up.
type walk struct {
	at    uint64 // the current cell
	state uint64 // of splitmix64, seeded with the item's checksum
}

func start(sum uint64) walk { return walk{state: sum} }

// next advances the walk to the item's next cell. An item is in cell i with probability
// 2/(2+i) = 1/(1+i/2), so the chance of being in none of the g cells after i is
//
//	(i+1)(i+2) / ((i+g+1)(i+g+2)), about ((i+1.5)/(i+g+1.5))²
//
// For a uniform random u, the gap to the next cell is the g at which this chance falls below u. The code solves the
// approximation rather than the exact product, because then the square root and the division do not depend on the
// previous step.
//
// Each floating-point operation is rounded exactly once, on any machine that follows IEEE 754. The only library
// function is the square root, and an explicit conversion keeps the compiler from fusing the product with an
// addition.
//
// next is barely small enough to be inlined; a call would make it a third slower.
func (w walk) next() walk {
	w.state += 0x9e3779b97f4a7c15
	z := w.state
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	u := float64(int64((z^z>>31)>>11)+1) * 0x1p-53 // in (0, 1], exact
	gap := float64((float64(int64(w.at)) + 1.5) * (1/math.Sqrt(u) - 1))
	// Advance by the next integer above gap, which is at least 1, and below 2^55 for every valid cell.
	w.at += uint64(int64(gap)) + 1
	return w
}

// expected returns the average number of items in cell i of a set of the given size. An invalid size gives a
// meaningless result, but the same one on every machine.
func expected(items int64, i int) int64 { return 2 * items / (2 + int64(i)) }
