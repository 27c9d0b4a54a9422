package cluster

import (
	"strings"

	"github.com/hashicorp/memberlist"
	"go.uber.org/zap"
)

// contact exchanges members with the controller at an address, in the background.
func (d *discovery) contact(addr string, why reason) {
	s, c := &d.seeds, contactKey{addr, why}
	s.mu.Lock()
	defer s.mu.Unlock()
	starting := d.list.Load() == nil // memberlist receives messages before its constructor returns
	flooded := why == forKnock && len(s.contacting) >= maxContacts
	if s.contacting[c] || starting || flooded {
		return
	}
	if s.contacting == nil {
		s.contacting = make(map[contactKey]bool)
	}
	s.contacting[c] = d.life.start(func() {
		err := d.exchange(addr, why)
		s.mu.Lock()
		delete(s.contacting, c)
		s.mu.Unlock()
		if err != nil && d.life.ctx.Err() == nil {
			d.self.log.Debug("no controller at a gossip address", zap.String("gossip", addr), zap.Error(err))
			if why == forSeed || why == forPool {
				d.warnUnreachable(addr, err)
			}
		}
	})
}

// exchange exchanges members with the controller at an address, and waits for the result. A
// seed that responds may be what bootstrap waits for.
func (d *discovery) exchange(addr string, why reason) error {
	isSeed := why != forMember
	err := d.swapMembers(addr, isSeed)
	if err != nil && strings.Contains(err.Error(), mergeRefused) {
		d.knockAt(addr, why)
	}
	if why != forKnock && foundSplit(err) { // two clusters must not keep answering each other's answers
		d.knockAt(addr, forSplit)
	}
	// The address may belong to this controller without isSelf recognizing it. So a seed counts as reached only if
	// there is a live peer.
	hasLivePeer := d.members.CountAlive() > 0
	s := &d.seeds
	s.mu.Lock()
	firstReached := isSeed && err == nil && hasLivePeer && !s.reached
	s.reached = s.reached || firstReached
	s.mu.Unlock()
	if firstReached {
		d.members.Changed()
	}
	return err
}

// contactNamesake knocks at a controller without a goal that has the name and the address of a member. It answers the
// probes of gossip, so no search would begin.
func (d *discovery) contactNamesake(n *memberlist.Node) {
	if m, _ := d.members.Find(d.members.IDOf(n.Name)); m.Gossip == n.Address() {
		d.contact(m.Gossip, d.seeds.reasonAt(m.Gossip))
	}
}
