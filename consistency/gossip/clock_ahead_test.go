package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/test/simnet"
)

// Items that have expired only by a clock that is ahead are served again once it is right.
func TestClockThatWasAheadLosesNoItems(t *testing.T) {
	for name, size := range map[string]int{"two": 2, "three": 3} {
		simnet.Run(t, name, func(t *testing.T) {
			g := openSites(t, size, nil)
			a, off := g.list[0], g.list[1]
			set := a.op(attune.Set, "k", "v")
			set.Exptime = 1800
			a.must(attune.Stored, set)
			soon(t, func() error { return off.has("k", "v") })
			soon(t, func() error {
				if _, ok := off.clock.Agreed(); !ok {
					return fmt.Errorf("%s has not compared its clock", off.o.Node)
				}
				return nil
			})

			c := off.cluster.Cluster()
			if _, err := c.Inject(cluster.Fault{Kind: cluster.FaultClock, Offset: time.Hour}, cluster.MaxFault); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * sweepEvery)
			c.ClearFaults()
			if err := off.has("k", "v"); err != nil {
				t.Error(err)
			}
		})
	}
}
