package cluster

import (
	"time"

	"github.com/attunekv/attune/cluster/members"
)

// Steady returns for how long no member of p has failed, left or returned, as seen here. It is 0 while one is starting.
func (p *Port) Steady() time.Duration {
	steady := time.Since(p.cluster.opened)
	for _, m := range p.Members() {
		if m.Alive && m.Cluster == 0 {
			return 0
		}
		steady = min(steady, time.Since(m.Died), time.Since(p.cluster.members.AliveSince(p.controller(m.ID))))
		if d, left := p.left.Load(m.ID); left {
			steady = min(steady, time.Since(d.(members.Departure).At))
		}
	}
	return steady
}
