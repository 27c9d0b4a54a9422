package replica

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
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
	s := &segment{table: newTable(0)}
	steps, filled := 0, 0
	change := func(inserts float64) {
		wasRehashing, slots := s.rehashing != nil, len(s.table)
		if s.n == 0 || random.Float64() < inserts {
			e := s.insert(attune.KeyHash{random.Uint64(), random.Uint64()})
			s.setOrigin(e, origin{cas: e.hash[0]})
		} else {
			i := random.Uint32N(s.n)
			removed := s.at(i).hash
			s.remove(i)
			if e, _ := s.find(removed); e != nil {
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
			if e, at := s.find(s.at(i).hash); e == nil || at != i || s.originOf(e).cas != e.hash[0] {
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
		s := &segment{table: newTable(0)}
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

func TestMarksAreThoseOfOneMoment(t *testing.T) {
	const items, step = 5000, 7
	r, random := gossiping(newMemory()), rand.New(rand.NewPCG(1, 2))
	want, have := make(map[attune.KeyHash]Mark), make(map[attune.KeyHash]Mark)
	for i := range items {
		c := whole(r, fmt.Sprint(i), at(1, i), at(1, i))
		mustMerge(t, r, c)
		if i > items/2 {
			want[c.Key.Hash] = MarkOf(c.Item.Version, false)
		}
	}
	r.Flush(at(1, items/2))
	marks, steps := r.FrozenCursor(), 0
	for ; !marks.Done(); steps++ {
		marks.Marks(step, func(h attune.KeyHash, m Mark) { have[h] += m })
		mustMerge(t, r, deletion(r, fmt.Sprint(random.IntN(2*items)), at(2, steps)))
		r.Free(0, step)
	}
	if !maps.Equal(have, want) || steps < len(want)/step {
		t.Errorf("%d steps listed %d marks, want %d with the same values", steps, len(have), len(want))
	}
}

// An item that has expired and is gone makes the evictions of a pipeline search in vain.
func TestEvictionsShareOneSearchForExpiredItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items, evictions = 3 * deadReach, 10
		time.Sleep(30 * 365 * 24 * time.Hour) // to after the epoch of entries
		r := Open(Options{Backend: newMemory()})
		for i := range items {
			mustApply(t, r, put(keyOf(r, fmt.Sprint(i)), attune.Version(i+1), "v"))
		}
		r.soonest.Store(1)
		for range evictions {
			r.Victim(attune.KeyHash{})
		}
		searched := int(r.victims.dead.segment) * items / segments
		if searched == 0 || searched > deadReach+2*evictions*walkChunk {
			t.Errorf("%d entries were searched", searched)
		}
	})
}

// Evictions after a flush free records all over the pages. Collect runs under the engine's mutex, and must not
// compact them all.
func TestBulkCollectCompactsOnlyForItself(t *testing.T) {
	const items = 8 * deadReach
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	r := gossiping(backend)
	for i := range items {
		mustMerge(t, r, *put(keyOf(r, fmt.Sprint(i)), at(1, i), "v"))
	}
	r.Flush(at(2, 0))
	r.Victim(attune.KeyHash{})
	if freed := items - r.Len(); freed == 0 || freed > 2*deadReach {
		t.Errorf("one eviction has freed %d items", freed)
	}
	r.Collect(at(2, 0), 1, func(attune.KeyHash, Mark) {})
	if !r.compact() {
		t.Error("nothing is left to compact")
	}
}

// countedSteps is an embedded backend that counts the steps of compaction which leave more to do.
type countedSteps struct {
	kvadapter.Records
	steps int
}

func (c *countedSteps) Compact() bool {
	more := c.Records.Compact()
	if more {
		c.steps++
	}
	return more
}

// A frame of updates or a pipeline does not compact what a pass has freed.
func TestBulkChangesCompactOnlyForThemselves(t *testing.T) {
	const items, changes = 16 * deadReach, 1000
	for name, change := range map[string]func(*Replica, *attune.Change){
		"merge": func(r *Replica, c *attune.Change) { mustMerge(t, r, *c) },
		"apply": func(r *Replica, c *attune.Change) { mustApply(t, r, c) },
	} {
		backend, err := kvadapter.Open("embedded")
		if err != nil {
			t.Fatal(err)
		}
		r := gossiping(backend)
		for i := range items {
			mustMerge(t, r, *put(keyOf(r, fmt.Sprint(i)), at(1, i), "v"))
		}
		r.walkAll(func(s *segment, e *entry, i uint32) {
			if i%2 == 0 {
				r.free(s, e, i)
			}
		})
		counted := &countedSteps{Records: r.records}
		r.records = counted
		for i := range changes {
			change(r, put(keyOf(r, fmt.Sprint("new", i)), at(2, i), "v"))
		}
		if counted.steps == 0 || counted.steps > 1+changes*leastFreed/compactEvery {
			t.Errorf("%s: %d changes took %d steps", name, changes, counted.steps)
		}
	}
}
