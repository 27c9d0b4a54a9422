package gossip

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// The first evictions need memory for the ghosts, and a lower limit leaves a large excess. No set pays for either.
func TestBulkSetEvictsOnlyForItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, most = 32 << 20, 2000
		n := open(t, embedded(t), limit)
		set := func(i int) {
			before := n.replica.Len()
			n.set(fmt.Sprint(i), "0123456789")
			if evicted := before + 1 - n.replica.Len(); evicted > most {
				t.Fatalf("set %d has evicted %d items", i, evicted)
			}
		}
		for i := range limit / 90 {
			set(i)
		}
		n.replica.Resize(limit/4*3, 0)
		usage := n.replica.Usage()
		for i := range 10_000 {
			set(-1 - i)
		}
		if grown := n.replica.Usage() - usage; grown > 0 {
			t.Errorf("over its limit, the replica has grown by %d bytes", grown)
		}
		time.Sleep(3 * sweepEvery)
		if excess := n.replica.Excess(); excess > 0 || excess < -smallExcess {
			t.Errorf("without further writes, the excess has become %d bytes", excess)
		}
	})
}
