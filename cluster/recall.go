package cluster

import (
	"cmp"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// If Expect members restart without data, and their Join leads to no survivor, they would found a second cluster long
// before a search finds them. So survivors recall them: they knock several times within foundAfter. These knocks are
// datagrams, as a connection to a machine that is down waits seconds for its next attempt.

const (
	recallEvery = foundAfter / 3
	// recallFor is how long a dead member is recalled. It allows for a reboot.
	recallFor = 10 * time.Minute
	// suspectFor is how long a member is recalled after a connection to it broke. Gossip detects a failure in that time.
	suspectFor = 15 * time.Second
	// Only maxRecallers survivors knock, each at maxRecalled addresses, so the traffic does not grow with the cluster.
	maxRecallers = 3
	maxRecalled  = 8
)

// recall knocks at members that may be restarting, until Close.
func (d *discovery) recall() {
	for d.life.ctx.Err() == nil {
		sought := d.toRecall()
		for _, r := range sought {
			if to, ok := nodeAt(r.gossip); ok {
				_ = d.list.Load().SendBestEffort(to, d.encodeKnock(r.name, forRecall)) // the next round repeats it
			}
		}
		sleep.For(d.life.ctx, recallEvery)
		if len(sought) == 0 {
			select {
			case <-d.members.lost:
			case <-d.life.ctx.Done():
			}
		}
	}
}

// toRecall returns the members at which this controller has to knock now.
func (d *discovery) toRecall() []record {
	absent, rank := d.members.mayBeRestarting()
	if d.self.hash.Load() == 0 || rank >= maxRecallers {
		return nil
	}
	together := len(absent)
	absent = slices.DeleteFunc(absent, func(r record) bool {
		tooFewToFound := together < int(r.expect)
		return tooFewToFound || d.soughtJoin(r.name) == 0 || d.isSelf(r.gossip)
	})
	// A bootstrap needs a seed, and seeds tend to be older than the members that autoscaling has removed.
	slices.SortFunc(absent, func(a, b record) int { return cmp.Or(a.aliveSince.Compare(b.aliveSince), cmp.Compare(a.name, b.name)) })
	return absent[:min(len(absent), maxRecalled)]
}

// mayBeRestarting returns the members that may soon return without data. rank is the number of other live members whose
// names sort before that of this controller.
func (m *members) mayBeRestarting() (absent []record, rank int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.byName {
		switch {
		case r.mayBeRestarting():
			absent = append(absent, *r)
		case r.alive && r.name < m.self.o.Name:
			rank++
		}
	}
	return absent, rank
}

func (r *record) mayBeRestarting() bool {
	switch {
	case r.leaves() && (r.keepsData || r.forGood):
		return false
	case r.alive:
		return time.Since(r.brokenAt) < suspectFor
	}
	return time.Since(r.diedAt) < recallFor
}

// noteBroken records that a connection to a member broke, or could not be made.
func (m *members) noteBroken(id uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byID[id]; r != nil {
		r.brokenAt = time.Now()
		sleep.Wake(m.lost)
	}
}
