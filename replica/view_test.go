package replica

import (
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/attunekv/attune"
)

// Overlapping views each yield every entry of their moment once, also if the reader skips some.
func TestViewYieldsEachEntryOnce(t *testing.T) {
	for seed := range uint64(300) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		s := &segment{table: newTable(0)}
		change := func(times, inserts int) {
			for range times {
				switch n := rnd.IntN(3 + inserts); {
				case n >= 3 || s.n == 0:
					s.insert(attune.KeyHash{0, rnd.Uint64()})
				case n == 0:
					i := rnd.Uint32N(s.n)
					s.beforeChange(i)
					s.at(i).version++
				default:
					s.remove(rnd.Uint32N(s.n))
				}
			}
		}
		var views [2]view
		var want, got [2]map[entry]int
		for k := range views {
			change(rnd.IntN(300), 6)
			want[k], got[k] = map[entry]int{}, map[entry]int{}
			for i := range s.n {
				want[k][*s.at(i)] = 1
			}
			s.open(&views[k], func(_ *segment, e *entry) { got[k][*e]++ })
		}
		for k := range views {
			v, skipped := &views[k], map[entry]bool{}
			for e, i := v.next(); e != nil; e, i = v.next() {
				skipped[*e] = rnd.IntN(5) == 0
				if !skipped[*e] {
					v.take(i)
					got[k][*e]++
				}
				change(rnd.IntN(3), int(seed%4))
			}
			for i := range s.n {
				if v.pending(i) && skipped[*s.at(i)] {
					got[k][*s.at(i)]++
				}
			}
			s.close(v)
			if !maps.Equal(got[k], want[k]) {
				t.Fatalf("seed %d: view %d yields %d entries that differ from the %d of its moment", seed, k, len(got[k]), len(want[k]))
			}
		}
	}
}
