package bench

import (
	"math"
	"math/rand/v2"
)

// A mix generates the random requests of one connection: verb, key and value size. It depends
// only on the seed and the number of the connection, so two servers under test receive the same
// requests.
type mix struct {
	rng   *rand.Rand
	o     *Options
	zipf  *zipf    // nil if uniform
	own   []uint32 // the numbers of the keys of its server; nil: all keys
	key   []byte
	verbs int
}

func newMix(o *Options, z *zipf, conn int) *mix {
	m := &mix{
		rng:   rand.New(rand.NewPCG(o.Seed, uint64(conn)+1)),
		o:     o,
		zipf:  z,
		key:   make([]byte, o.KeySize),
		verbs: o.Ratio.Gets + o.Ratio.Sets,
	}
	copy(m.key, keyPrefix)
	return m
}

// draw returns the verb and key of the next request.
func (m *mix) draw() (v verb, key int64) {
	switch {
	case m.o.Incr:
		v = verbIncr
	case m.rng.IntN(m.verbs) >= m.o.Ratio.Gets:
		v = verbSet
	}
	if m.zipf != nil {
		return v, m.keyAt(m.zipf.draw(m.rng) - 1)
	}
	return v, m.keyAt(m.rng.Int64N(m.keys()))
}

// keys returns how many keys the connection uses.
func (m *mix) keys() int64 {
	if m.own == nil {
		return m.o.Keys
	}
	return int64(len(m.own))
}

// keyAt returns the number of the i-th of these keys.
func (m *mix) keyAt(i int64) int64 {
	if m.own == nil {
		return i
	}
	return int64(m.own[i])
}

// counter is the initial value of a counter.
var counter = []byte("0")

// value returns the value to set: a counter, or one of random size.
func (m *mix) value(key, fill []byte) value {
	if m.o.Incr {
		return value{counter, counter, len(counter)} // no filler is needed
	}
	return value{key, fill, m.size()}
}

// size returns the random size of a value.
func (m *mix) size() int {
	z := m.o.Values
	if z.Min == z.Max {
		return z.Min
	}
	return z.Min + m.rng.IntN(z.Max-z.Min+1)
}

// text formats key number n: the prefix, then n with leading zeros. The result is valid until
// the next call.
func (m *mix) text(n int64) []byte {
	for i := len(m.key) - 1; i >= len(keyPrefix); i-- {
		m.key[i] = byte('0' + n%10)
		n /= 10
	}
	return m.key
}

// filler is the part of a value after the key. It depends only on the size, not on the seed, so
// that values of an earlier run can be verified too.
func filler(size int) []byte {
	b := make([]byte, size)
	rng := rand.New(rand.NewPCG(0, 0))
	for i := range b {
		b[i] = byte('a' + rng.IntN(26))
	}
	return b
}

// value is the value of a set: head, which is the key unless it is a counter, then filler from
// the same offset on, up to size.
type value struct {
	head, fill []byte
	size       int
}

// append appends the bytes of the value.
func (v value) append(out []byte) []byte {
	k := min(v.size, len(v.head))
	out = append(out, v.head[:k]...)
	return append(out, v.fill[k:v.size]...)
}

// isValue reports whether v is the value for key and the size of v.
func isValue(v, key, fill []byte) bool {
	if len(v) > len(fill) {
		return false
	}
	k := min(len(v), len(key))
	return string(v[:k]) == string(key[:k]) && string(v[k:]) == string(fill[k:len(v)])
}

// zipf draws ranks from 1 to n, where the probability of rank k is proportional to k^-s, for
// any s > 0, by rejection-inversion (W. Hörmann, G. Derflinger: "Rejection-inversion to
// generate variates from monotone discrete distributions", 1996), in constant time and without
// a table. The Zipf of math/rand requires s > 1, which excludes the usual 0.99 for caches. It
// is safe for concurrent use; the caller provides the generator.
type zipf struct {
	n         float64
	s         float64
	low, high float64 // the bounds of the inverted area
	sure      float64 // a draw that is closer to its rank needs no test
}

func newZipf(n int64, s float64) *zipf {
	z := &zipf{n: float64(n), s: s}
	z.low = z.area(1.5) - 1
	z.high = z.area(z.n + 0.5)
	z.sure = 2 - z.inverse(z.area(2.5)-z.density(2))
	return z
}

func (z *zipf) draw(rng *rand.Rand) int64 {
	for {
		u := z.high + rng.Float64()*(z.low-z.high)
		x := z.inverse(u)
		k := min(max(math.Floor(x+0.5), 1), z.n)
		if k-x <= z.sure || u >= z.area(k+0.5)-z.density(k) {
			return int64(k)
		}
	}
}

// density is x^-s.
func (z *zipf) density(x float64) float64 { return math.Exp(-z.s * math.Log(x)) }

// area is the integral of density from 1 to x: (x^(1-s) - 1) / (1-s), or log x if s is 1,
// without loss of precision near that.
func (z *zipf) area(x float64) float64 {
	l := math.Log(x)
	t := (1 - z.s) * l
	if math.Abs(t) < 1e-8 {
		return l * (1 + t/2)
	}
	return l * math.Expm1(t) / t
}

// inverse is the inverse of area.
func (z *zipf) inverse(a float64) float64 {
	t := max(a*(1-z.s), -1) // rounding may move it past the pole
	if math.Abs(t) < 1e-8 {
		return math.Exp(a * (1 - t/2))
	}
	return math.Exp(a * math.Log1p(t) / t)
}
