package index

import (
	"math/rand/v2"
	"testing"

	"pgregory.net/rapid"

	"github.com/attunekv/attune"
)

func usedSlots(t table) (n int) {
	for _, slot := range t {
		if slot != 0 {
			n++
		}
	}
	return n
}

// A large segment grows and shrinks. No change fills more than a step of a new table, and all entries and their
// origins are found between the steps.
func TestBulkRehashTakesSteps(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	s := &Segment{table: newTable(0)}
	steps, filled := 0, 0
	change := func(inserts float64) {
		wasRehashing, slots := s.rehashing != nil, len(s.table)
		if s.n == 0 || random.Float64() < inserts {
			e := s.insert(attune.KeyHash{random.Uint64(), random.Uint64()})
			s.setOrigin(e, origin{cas: e.hash[0]})
		} else {
			i := random.Uint32N(s.n)
			removed := s.At(i).hash
			s.remove(i)
			if e, _ := s.Find(removed); e != nil {
				t.Fatal("a removed entry is found")
			}
		}
		switch {
		case wasRehashing:
			steps++
		case slots == len(s.table):
			return
		default:
			filled = 0
		}
		now := usedSlots(s.table)
		if now-filled > rehashStep+2 || (s.rehashing == nil && now != int(s.n)) {
			t.Fatalf("with %d entries, the table went from %d to %d", s.n, filled, now)
		}
		filled = now
		for i := range s.n {
			if e, at := s.Find(s.At(i).hash); e == nil || at != i || s.originOf(e).cas != e.hash[0] {
				t.Fatalf("entry %d of %d is not found, or has another origin", i, s.n)
			}
		}
	}
	for s.n < 8*rehashStep {
		change(0.7)
	}
	for s.n > 0 {
		change(0.3)
	}
	if steps < 10 || s.origins.memory() > spareOrigins*originSize {
		t.Errorf("%d steps, and %d bytes of origins are left", steps, s.origins.memory())
	}
}

func TestBulkSegmentsRehashAtDifferentSizes(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	rehashes := make(map[uint32]int) // by ranges of at most 2 % of the size
	for range 64 {
		s := &Segment{table: newTable(0)}
		for s.n < 4*staggerFrom {
			if s.n > 2*staggerFrom && s.table.full(s.n) {
				rehashes[s.n/(staggerFrom/25)]++
			}
			s.insert(attune.KeyHash{0, random.Uint64()})
		}
	}
	for _, n := range rehashes {
		if n > 16 {
			t.Errorf("%d of 64 segments rehash together", n)
		}
	}
}

// The index against a map, with few distinct hashes so that probes are long and wrap around,
// and sizes that go up and down.
func TestSegmentIsAMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := &Segment{table: newTable(0)}
		m := map[attune.KeyHash]attune.Version{}
		mask := rapid.SampledFrom([]uint64{0, 3 << 30, 255 << 24, 1<<56 - 1}).Draw(t, "mask")
		var v attune.Version
		for range rapid.IntRange(1, 6).Draw(t, "phases") {
			grow := rapid.Bool().Draw(t, "grow")
			for n := range rapid.IntRange(0, 600).Draw(t, "steps") {
				v++
				x := uint64(v) * 0x9e3779b97f4a7c15
				if grow {
					h := attune.KeyHash{uint64(v), x | ^mask}
					s.insert(h).version = v
					m[h] = v
				} else {
					for h := range m {
						_, i := s.Find(h)
						s.remove(i)
						delete(m, h)
						break
					}
				}
				if n%64 == 0 {
					checkSegment(t, s, m)
				}
			}
			checkSegment(t, s, m)
		}
	})
}

func checkSegment(t *rapid.T, s *Segment, m map[attune.KeyHash]attune.Version) {
	if int(s.n) != len(m) {
		t.Fatalf("%d entries, want %d", s.n, len(m))
	}
	for h, v := range m {
		if e, _ := s.Find(h); e == nil || e.version != v {
			t.Fatalf("%v: %+v, want version %d", h, e, v)
		}
	}
	linked := 0
	for _, slot := range s.table {
		if slot != 0 {
			linked++
		}
	}
	if linked != len(m) {
		t.Fatalf("%d entries linked, want %d", linked, len(m))
	}
	if len(s.table) < len(m)*4/3-1 || len(s.table) > max(minSlots, 3*len(m)) {
		t.Fatalf("%d slots for %d entries", len(s.table), len(m))
	}
	if len(s.pages) > len(m)/PageLen+2 {
		t.Fatalf("%d pages for %d entries", len(s.pages), len(m))
	}
}
