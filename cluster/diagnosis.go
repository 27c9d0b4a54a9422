package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/attunekv/attune/cluster/members"
)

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

// currentMismatch returns the last mismatch, or nil if there is none, or it is old or has been corrected.
func (c *Cluster) currentMismatch() *mismatch {
	m := c.discovery.mismatch.Load()
	if m == nil || time.Since(m.met) > strangerFor {
		return nil
	}
	if slices.ContainsFunc(c.Members(), func(peer members.Member) bool { return peer.Name == m.name && peer.Alive }) {
		return nil
	}
	return m
}

// Mismatch says which settings or releases have lately kept this controller and a peer apart, and what to do.
// It returns "" if none have.
func (c *Cluster) Mismatch() string {
	m := c.currentMismatch()
	if m == nil {
		return ""
	}
	if m.expired {
		return expiredError(m.name).Error()
	}
	way := "attune keyspace set '' level=LEVEL"
	if m.kind == shardedKind || c.Sharded() {
		way = "attune shards or attune keyspace"
	}
	const text = "%s has %s, and %s has %s: restart the changed controller with its former settings, and then run %s, which keeps the items"
	return fmt.Sprintf(text, printable([]byte(m.name)), settingsOf(m.kind, m.undecided), c.o.Name, settingsOf(c.kind(), c.undecided()), way)
}

// ExpiredPeer returns an error if a controller that is meant to be a peer has lately been refused for its release.
func (c *Cluster) ExpiredPeer() error {
	m := c.currentMismatch()
	if m == nil || !m.expired {
		return nil
	}
	return expiredError(m.name)
}

// settingsOf describes the settings that lead to a kind.
func settingsOf(kind string, undecided bool) string {
	switch {
	case undecided:
		return "one shard"
	case kind == shardedKind:
		return settingsOfShards
	case kind == "ordered":
		return "consistency = linearizable or sequential"
	}
	return "consistency = " + printable([]byte(kind))
}
