package cluster

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/attunekv/attune/cluster/members"
)

// Two clusters are never merged. If they keep meeting, one has an address of the other to join, or searches for one of
// its controllers, and clients probably use both. That one merely has a former address of the other is no meeting.

const (
	// strangerFor is how long a meeting counts. It is repeated within searchEvery while its cause lasts.
	strangerFor = 3 * searchEvery
	// A cluster that reaches this address within soughtWithin of a start was searching for it before.
	soughtWithin = 2 * searchEvery
)

// stranger is the last controller of another cluster that gossip has met.
type stranger struct {
	mu           sync.Mutex // guards the rest
	name, gossip string
	met          time.Time
	founded      bool // this process has bootstrapped its cluster by itself
	rightful     bool // this controller should have joined the stranger's cluster instead
}

func (s *stranger) noteFounded() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.founded = true
}

func (s *stranger) noteMeeting(name, gossip string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.name, s.gossip, s.met = name, gossip, time.Now()
}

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

// contactSuccessor makes gossip meet the controller of another cluster that has the address of a live member.
func (c *Cluster) contactSuccessor(id uint64) {
	if m, _ := c.Member(id); m.Alive {
		c.discovery.contact(m.Gossip, c.discovery.seeds.reasonAt(m.Gossip))
	}
}

// contactNamesake knocks at a controller without a goal that has the name and the address of a member. It answers the
// probes of gossip, so no search would begin.
func (d *discovery) contactNamesake(n *memberlist.Node) {
	if m, _ := d.members.Find(d.members.IDOf(n.Name)); m.Gossip == n.Address() {
		d.contact(m.Gossip, d.seeds.reasonAt(m.Gossip))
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

// OtherCluster names a controller of another cluster that this one has lately met, or returns "". second reports that
// this controller has founded its cluster while the other one was searching for it.
func (c *Cluster) OtherCluster() (controller string, second bool) {
	s := &c.discovery.stranger
	s.mu.Lock()
	name, gossip, met, rightful := s.name, s.gossip, s.met, s.rightful
	s.mu.Unlock()
	hasJoined := func(m members.Member) bool { return m.Name == name && m.Gossip == gossip && m.Alive }
	if time.Since(met) > strangerFor || slices.ContainsFunc(c.Members(), hasJoined) {
		return "", false
	}
	return fmt.Sprintf("%s at %s", printable([]byte(name)), gossip), rightful
}
