package cluster

import (
	"testing"
	"time"

	"github.com/attunekv/attune/test/simnet"
)

func TestSteadyBeginsAnewWhenAReplicaLeaves(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := sharded(t)
		incarnations := map[uint64]uint16{1: 1, 2: 2}
		stays, leaves := openBus(t, a, 1, incarnations), openBus(t, b, 1, incarnations)
		time.Sleep(time.Minute)
		before := stays.Steady()
		if err := leaves.Leave(within(t)); err != nil {
			t.Fatal(err)
		}
		if after := stays.Steady(); before < time.Minute || after > time.Second {
			t.Errorf("steady for %v before, and for %v afterwards", before, after)
		}
	})
}
