package route

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/internal/transport/wire"
)

// Writes that go to a stopping holder have an unknown outcome if they are in transit when it exits.
func TestRestartedHolderRanksAboveTheOneThatStopsNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sender, holders := newHolderStates(), []uint64{1, 2, 3}
		for _, id := range holders {
			holder := newHolderStates()
			sender.note(id, &wire.Reader{Rest: holder.appendVerdict(nil, verdictStopping)})
			for _, earlier := range holders[:id-1] {
				if !sender.stops(earlier) || sender.fitnessAfterStop(earlier, holders) >= sender.fitnessAfterStop(id, holders) {
					t.Errorf("holder %d, which has restarted, is no better than %d", earlier, id)
				}
			}
			time.Sleep(time.Second)
		}
	})
}
