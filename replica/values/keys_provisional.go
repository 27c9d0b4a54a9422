package values

import (
	"context"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/replica/index"
)

// The items that a replica had before its start have fitted into its memory limit, though perhaps without the texts of
// their keys. While a log is replayed or keys are learned, it is not known which texts will fit: more entries follow, and
// other shards open. So these texts are provisional. If the limit is exceeded, they are dropped and no item is evicted.

// provisionalFor is how long texts stay provisional after the last one was added.
const provisionalFor = 30 * time.Second

// noteKey is called when e has got the text of its key.
func (st *servers) noteKey(e *index.Entry) {
	if st.predatesStart(e) {
		st.room.Provisional.Add(mostKeyMemory(e))
	}
}

// mostKeyMemory is keyMemory with an allowance for the rounding to a chunk.
func mostKeyMemory(e *index.Entry) int64 { return keyMemory(e.KeyLen()) * 5 / 4 }

func (st *servers) predatesStart(e *index.Entry) bool {
	return index.TimeOf(e.Version()) < st.index.After(0)
}

// fitKeys drops the provisional texts that exceed the memory limit, until ctx ends.
func (st *servers) fitKeys(ctx context.Context) {
	var left int64
	for added := time.Now(); ctx.Err() == nil; sleep.For(ctx, pollEvery) {
		if st.room.Provisional.Load() > left {
			added = time.Now()
		}
		effective := st.dropKeys()
		left = st.room.Provisional.Load()
		if !effective || time.Since(added) > provisionalFor {
			st.room.Provisional.Add(-left)
			left = 0
		}
	}
}

// dropKeys is one pass of fitKeys. It returns false if it has looked for texts in vain.
func (st *servers) dropKeys() (effective bool) {
	due := func() bool { return st.room.Provisional.Load() > 0 && st.room.MemoryExcess(st.room.Usage()) > 0 }
	if !due() {
		return true
	}
	defer st.CompactAll()
	dropped := false
	for p := new(index.Pass); !p.Done() && due(); {
		st.index.Walk(p, index.WalkChunk, func(_ *index.Segment, e *index.Entry, _ uint32) {
			if hasHandle(e) && !e.Bare() && st.predatesStart(e) {
				st.setState(e, recordKeyless)
				st.room.Provisional.Add(-mostKeyMemory(e))
				dropped = true
			}
		})
	}
	return dropped
}
