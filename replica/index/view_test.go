package index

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
		s := &Segment{table: newTable(0)}
		change := func(times, inserts int) {
			for range times {
				switch n := rnd.IntN(3 + inserts); {
				case n >= 3 || s.n == 0:
					s.insert(attune.KeyHash{0, rnd.Uint64()})
				case n == 0:
					i := rnd.Uint32N(s.n)
					s.BeforeChange(i)
					s.At(i).version++
				default:
					s.remove(rnd.Uint32N(s.n))
				}
			}
		}
		var views [2]View
		var want, got [2]map[Entry]int
		for k := range views {
			change(rnd.IntN(300), 6)
			want[k], got[k] = map[Entry]int{}, map[Entry]int{}
			for i := range s.n {
				want[k][*s.At(i)] = 1
			}
			s.Open(&views[k], func(_ *Segment, e *Entry) { got[k][*e]++ })
		}
		for k := range views {
			v, skipped := &views[k], map[Entry]bool{}
			for e, i := v.Next(); e != nil; e, i = v.Next() {
				skipped[*e] = rnd.IntN(5) == 0
				if !skipped[*e] {
					v.Take(i)
					got[k][*e]++
				}
				change(rnd.IntN(3), int(seed%4))
			}
			for i := range s.n {
				if v.Pending(i) && skipped[*s.At(i)] {
					got[k][*s.At(i)]++
				}
			}
			s.Close(v)
			if !maps.Equal(got[k], want[k]) {
				t.Fatalf("seed %d: view %d yields %d entries that differ from the %d of its moment", seed, k, len(got[k]), len(want[k]))
			}
		}
	}
}

// A mark stays with its entry while entries are changed, added and removed, and passes to no other.
func TestMarksFollowTheirEntries(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	s := &Segment{table: newTable(0)}
	var v View
	s.openEmpty(&v, nil)
	marked := make(map[attune.KeyHash]bool)
	for step := range 20_000 {
		h := attune.KeyHash{1, random.Uint64N(300) * 0x9e3779b97f4a7c15}
		switch e, at := s.Find(h); {
		case e == nil:
			s.insert(h)
		case random.IntN(3) == 0:
			s.remove(at)
			delete(marked, h)
		case random.IntN(2) == 0:
			v.Mark(at)
			marked[h] = true
		default:
			s.BeforeChange(at)
		}
		for i := range s.n {
			if v.Pending(i) != marked[s.At(i).hash] {
				t.Fatalf("step %d: position %d has the wrong mark", step, i)
			}
		}
	}
}
