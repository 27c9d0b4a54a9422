package cluster

import (
	"time"

	"go.uber.org/zap"
)

// addressInterval is how often the address of this machine is checked.
const addressInterval = time.Second

// addressState is the state of a change of address. Only the goroutine that runs discovery.join uses it.
type addressState struct {
	closed    bool      // gossip was closed, and could not be reopened
	changedAt time.Time // when gossip was last reopened; reset to zero after searchAllFor
}

// followAddress announces a new gossip address if this machine no longer has the announced
// one, for example as a container was disconnected from its network and connected again.
// memberlist cannot change the address while it runs, so it is restarted. The controller keeps
// its name and its id: peers accept the new address once they have detected that the old one
// is dead.
//
// Only an address that was chosen automatically can change, not one that was configured. followAddress reports whether
// this controller has moved, and should therefore search for its peers.
func (d *discovery) followAddress(m *addressState) (moved bool) {
	if !m.changedAt.IsZero() && time.Since(m.changedAt) > searchAllFor {
		m.changedAt = time.Time{}
		// The new memberlist has no record of members that died meanwhile.
		d.members.MarkDeadExcept(d.list.Load().Members())
	}
	old := d.self.advertised.Load().ip
	automatic := d.bound.IP.IsUnspecified() && d.self.o.GossipAdvertise == ""
	if !m.closed && (!automatic || isLocal(old)) {
		return false
	}
	if automatic {
		now, _, err := d.transport.FinalAdvertiseAddr("", 0)
		if err != nil || (!m.closed && now.Equal(old)) {
			return false // the machine has no new address yet
		}
		if !now.Equal(old) {
			d.self.log.Warn("address of this machine changed: announcing the new one", zap.Stringer("was", old), zap.Stringer("is", now))
		}
	}
	if !d.reopenGossip(m) {
		return false
	}
	d.links.reconnectAll() // connections from the old address are dead
	return true
}

// reopenGossip restarts memberlist, which cannot change its address, or whether it encrypts,
// while it runs.
func (d *discovery) reopenGossip(m *addressState) bool {
	m.closed = true
	d.list.Load().Shutdown()
	if err := d.openGossip(); err != nil {
		d.self.log.Error("cannot open gossip; retrying", zap.Error(err))
		return false
	}
	m.closed, m.changedAt = false, time.Now()
	d.seeds.mu.Lock()
	d.seeds.searchAllUntil = m.changedAt.Add(searchAllFor) // so that search also contacts live members
	d.seeds.mu.Unlock()
	return true
}
