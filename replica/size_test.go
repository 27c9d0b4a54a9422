package replica

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/values"
	"github.com/attunekv/attune/test/fakestore"
)

// deadReach is how many entries one call of Victim searches for flushed items.
const deadReach = 16 << 10

func TestMarksAreThoseOfOneMoment(t *testing.T) {
	const items, step = 5000, 7
	r, random := gossiping(fakestore.NewMemory()), rand.New(rand.NewPCG(1, 2))
	want, have := make(map[attune.KeyHash]index.Mark), make(map[attune.KeyHash]index.Mark)
	for i := range items {
		c := whole(r, fmt.Sprint(i), at(1, i), at(1, i))
		mustMerge(t, r, c)
		if i > items/2 {
			want[c.Key.Hash] = index.MarkOf(c.Item.Version, false)
		}
	}
	r.Flush(at(1, items/2))
	marks, steps := r.Index.FrozenCursor(), 0
	for ; !marks.Done(); steps++ {
		marks.Marks(step, func(h attune.KeyHash, m index.Mark) { have[h] += m })
		mustMerge(t, r, deletion(r, fmt.Sprint(random.IntN(2*items)), at(2, steps)))
		r.Free(0, step)
	}
	if !maps.Equal(have, want) || steps < len(want)/step {
		t.Errorf("%d steps listed %d marks, want %d with the same values", steps, len(have), len(want))
	}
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
	r.Policy.Victim(attune.KeyHash{})
	if freed := items - r.Len(); freed == 0 || freed > 2*deadReach {
		t.Errorf("one eviction has freed %d items", freed)
	}
	r.Collect(at(2, 0), 1, func(attune.KeyHash, index.Mark, bool) {})
	if !r.Values.Compact() {
		t.Error("nothing is left to compact")
	}
}

// countingBackend is an embedded backend whose records are countedSteps.
type countingBackend struct {
	kvadapter.Memory
	records *countedSteps
}

func (b countingBackend) Attach(x kvadapter.Index) kvadapter.Records {
	b.records.Records = b.Memory.Attach(x)
	return b.records
}

// countedSteps counts the steps of compaction which leave more to do.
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
	const items, changes, compactEvery = 16 * deadReach, 1000, 20 << 10
	for name, change := range map[string]func(*Replica, *attune.Change){
		"merge": func(r *Replica, c *attune.Change) { mustMerge(t, r, *c) },
		"apply": func(r *Replica, c *attune.Change) { mustApply(t, r, c) },
	} {
		counted := new(countedSteps)
		r := gossiping(countingBackend{embedded(t).(kvadapter.Memory), counted})
		for i := range items {
			mustMerge(t, r, *put(keyOf(r, fmt.Sprint(i)), at(1, i), "v"))
		}
		r.Index.WalkAll(func(s *index.Segment, e *index.Entry, i uint32) {
			if i%2 == 0 {
				r.free(s, e, i)
			}
		})
		counted.steps = 0
		for i := range changes {
			change(r, put(keyOf(r, fmt.Sprint("new", i)), at(2, i), "v"))
		}
		if counted.steps == 0 || counted.steps > 1+changes*values.LeastFreed/compactEvery {
			t.Errorf("%s: %d changes took %d steps", name, changes, counted.steps)
		}
	}
}
