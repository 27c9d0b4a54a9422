package cluster

import (
	"time"

	"github.com/attunekv/attune/cluster/members"
)

// meetStranger records a controller of another cluster. A wrong address in its settings must not stop this cluster, so
// it is rightful only if this one has just been founded, and has no other member.
func (d *discovery) meetStranger(name, gossip string, info members.Meta) {
	peers := d.members.CountAlive()
	s := &d.stranger
	s.noteMeeting(name, gossip)
	s.mu.Lock()
	defer s.mu.Unlock()
	isNew := s.founded && peers == 0 && time.Since(d.self.opened) < soughtWithin
	if isNew && info.Expect > 1 {
		s.rightful = true
	}
}

// noteSuccessor marks a member as failed if a new controller of another cluster runs under its name and at its address.
// That one answers the probes of gossip, which would therefore never notice the failure. The arguments must come from the
// controller itself, as a rumour may be older than the member.
func (d *discovery) noteSuccessor(name, gossip string, info members.Meta) {
	if d.replacesMember(name, gossip, info) {
		d.members.MarkDead(name)
	}
}

// replacesMember reports whether a new controller of another cluster has the name and the address of a member.
func (d *discovery) replacesMember(name, gossip string, info members.Meta) bool {
	m, _ := d.members.Find(d.members.IDOf(name))
	return members.Foreign(info.Cluster, d.self.hash.Load()) && m.Gossip == gossip && m.ID != info.ID
}
