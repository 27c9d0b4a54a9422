package controller

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/simnet"
)

// A replica cannot have what was written less than one network delay ago, so it must never claim a lower age.
func TestAgeIncludesTheNetworkDelay(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const delay = 100 * time.Millisecond
		n := startThree(t, consistency.Eventual)[2]
		inject(t, n, cluster.Fault{Kind: cluster.FaultDelay, Peers: []string{"n1", "n2"}, Delay: delay})
		c := dial(t, n)
		c.answers("ms k 1\r\n1", "HD")
		c.comesTo("mg k Page", `HD Page=\d+`)
		for range 20 {
			var age int64
			reply := c.answers("mg k Page", "HD")
			if _, err := fmt.Sscanf(reply, "HD Page=%d", &age); err != nil || age < delay.Milliseconds() {
				t.Fatalf("%q, behind a delay of %v", reply, delay)
			}
			time.Sleep(delay / 2)
		}
	})
}
