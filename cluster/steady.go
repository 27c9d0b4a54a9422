package cluster

import (
	"time"

	"github.com/attunekv/attune/cluster/members"
)

// Steady returns for how long no member of bus has failed, left or returned, as seen here. It is 0 while one is starting.
func (bus *Bus) Steady() time.Duration {
	steady := time.Since(bus.cluster.opened)
	for _, m := range bus.Members() {
		if m.Alive && m.Cluster == 0 {
			return 0
		}
		steady = min(steady, time.Since(m.Died), time.Since(bus.cluster.members.AliveSince(bus.controller(m.ID))))
		if d, left := bus.left.Load(m.ID); left {
			steady = min(steady, time.Since(d.(members.Departure).At))
		}
	}
	return steady
}
