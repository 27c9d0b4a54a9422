package cluster

import (
	"slices"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// If Expect members restart without data, and their Join leads to no survivor, they would found a second cluster long
// before a search finds them. So survivors recall them: they knock several times within foundAfter. These knocks are
// datagrams, as a connection to a machine that is down waits seconds for its next attempt.

const (
	recallEvery = foundAfter / 3
	// Only maxRecallers survivors knock, each at maxRecalled addresses, so the traffic does not grow with the cluster.
	maxRecallers = 3
	maxRecalled  = 8
)

// recall knocks at members that may be restarting, until Close.
func (d *discovery) recall() {
	for d.life.ctx.Err() == nil {
		sought := d.toRecall()
		for _, m := range sought {
			if to, ok := nodeAt(m.Gossip); ok {
				_ = d.list.Load().SendBestEffort(to, d.encodeKnock(m.Name, forRecall)) // the next pass repeats it
			}
		}
		sleep.For(d.life.ctx, recallEvery)
		if len(sought) == 0 {
			select {
			case <-d.members.Losses():
			case <-d.life.ctx.Done():
			}
		}
	}
}

// toRecall returns the members at which this controller has to knock now.
func (d *discovery) toRecall() []members.Member {
	absent, rank := d.members.MayBeRestarting()
	if d.self.hash.Load() == 0 || rank >= maxRecallers {
		return nil
	}
	together := len(absent)
	absent = slices.DeleteFunc(absent, func(m members.Member) bool {
		tooFewToFound := together < m.Expect
		return tooFewToFound || d.soughtJoin(m.Name) == 0 || d.isSelf(m.Gossip)
	})
	// The oldest come first: a bootstrap needs a seed, and seeds tend to be older than the members that autoscaling has removed.
	return absent[:min(len(absent), maxRecalled)]
}
