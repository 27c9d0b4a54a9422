package replica

import (
	"context"
	"time"

	"github.com/attunekv/attune/replica/index"
)

// The items that a replica had before its start have fitted into its memory limit, though perhaps without the texts of
// their keys. While a log is replayed or keys are learned, it is not known which texts will fit: more entries follow, and
// other shards open. So these texts are provisional. If the limit is exceeded, they are dropped and no item is evicted.

// provisionalFor is how long texts stay provisional after the last one was added.
const provisionalFor = 30 * time.Second

// noteKey is called when e has got the text of its key.
func (r *Replica) noteKey(e *index.Entry) {
	if r.predatesStart(e) {
		r.provisional.Add(mostKeyMemory(e))
	}
}

// mostKeyMemory is keyMemory with an allowance for the rounding to a chunk.
func mostKeyMemory(e *index.Entry) int64 { return keyMemory(e.KeyLen()) * 5 / 4 }

func (r *Replica) predatesStart(e *index.Entry) bool {
	return index.TimeOf(e.Version()) < r.Index.After(0)
}

// firmUsage is Usage without the provisional texts that exceed the memory limit.
func (r *Replica) firmUsage() int64 {
	usage, provisional := r.Usage(), r.provisional.Load()
	if provisional <= 0 {
		return usage
	}
	return usage - min(provisional, r.records.Used(), r.memoryExcess(usage))
}

func (r *Replica) memoryExcess(usage int64) int64 { return usage - lesser(usage, r.limit.Load()) }

// fitKeys drops the provisional texts that exceed the memory limit, until ctx ends.
func (r *Replica) fitKeys(ctx context.Context) {
	var left int64
	for added := time.Now(); ctx.Err() == nil; sleep(ctx, pollEvery) {
		if r.provisional.Load() > left {
			added = time.Now()
		}
		effective := r.dropKeys()
		left = r.provisional.Load()
		if !effective || time.Since(added) > provisionalFor {
			r.provisional.Add(-left)
			left = 0
		}
	}
}

// dropKeys is one pass of fitKeys. It returns false if it has looked for texts in vain.
func (r *Replica) dropKeys() (effective bool) {
	due := func() bool { return r.provisional.Load() > 0 && r.memoryExcess(r.Usage()) > 0 }
	if !due() {
		return true
	}
	defer r.compactAll()
	dropped := false
	for p := new(index.Pass); !p.Done() && due(); {
		r.Index.Walk(p, index.WalkChunk, func(_ *index.Segment, e *index.Entry, _ uint32) {
			if hasHandle(e) && !e.Bare() && r.predatesStart(e) {
				r.setState(e, recordKeyless)
				r.provisional.Add(-mostKeyMemory(e))
				dropped = true
			}
		})
	}
	return dropped
}
