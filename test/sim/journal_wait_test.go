package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/test/simnet"
)

// The simulated disk takes no time, so sets take only their round trip, while the updates for peers are still batched.
func TestSimSetsWaitOnlyForTheJournal(t *testing.T) {
	const pipelines, setsEach = 50, 16
	const longestRoundTrip = 4 * simnet.LocalDelay
	test := func(w *world) {
		items, began := keys("k", pipelines*setsEach), time.Now()
		w.pour(w.n(1), items, "v", setsEach, 0)
		if took := time.Since(began) / pipelines; took > longestRoundTrip {
			w.t.Errorf("a pipeline of sets takes %v", took)
		}
		time.Sleep(2 * time.Millisecond)
		w.must(w.have(items, "v"))
	}
	s := shape{controllers: 3, durable: true}
	t.Run("one shard", func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
	s.shards = 2
	t.Run("shards", func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
}
