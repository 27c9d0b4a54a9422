package bench

import (
	"iter"
	"math/rand/v2"
	"strconv"
)

// An Access is one request of a load whose misses are counted.
type Access struct {
	Kind AccessKind
	Key  string
	Size int // of the value
}

// AccessKind is what an [Access] does.
type AccessKind uint8

// The kinds of accesses.
const (
	LookAside AccessKind = iota // a get, and after a miss a set
	Read                        // a get alone
	Write
	Remove
)

// Skewed generates n look-aside reads of keys by a zipf law. A key always has the same size.
func Skewed(n, keys int64, exponent float64, sizes Sizes, seed uint64) iter.Seq2[Access, error] {
	return func(yield func(Access, error) bool) {
		law, rng := newZipf(keys, exponent), rand.New(rand.NewPCG(seed, 0))
		for range n {
			key := law.draw(rng)
			size := sizes.Min + rand.New(rand.NewPCG(seed, uint64(key))).IntN(sizes.Max-sizes.Min+1)
			if !yield(Access{LookAside, strconv.FormatInt(key, 10), size}, nil) {
				return
			}
		}
	}
}
