package cluster

import (
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
)

// nameConflict handles a member that gossips with this controller's name from another
// address. If it is dead, it is the previous instance of this controller, and its peers will
// detect that soon. If it is running, the younger of the two must stop. Both request each
// other's age, so both reach the same result without comparing clocks.
func (d *discovery) nameConflict(peer members.Endpoint, gossip string) {
	s := &d.seeds
	s.mu.Lock()
	defer s.mu.Unlock()
	// Peers do not accept this controller while they consider the other one alive, so it contacts them more often than
	// usual.
	s.searchAllUntil = time.Now().Add(searchAllFor)
	if s.resolving {
		return
	}
	s.resolving = d.life.start(func() {
		d.resolveConflict(peer, gossip)
		s.mu.Lock()
		s.resolving = false
		s.mu.Unlock()
	})
}

// resolveConflict asks the controller at an address for its identity and age. If it has the same name and is older,
// this controller gets a fatal error.
func (d *discovery) resolveConflict(peer members.Endpoint, gossip string) {
	conn, other, err := d.self.handshake(d.life.ctx, peer, 0, Calls)
	if err != nil {
		d.self.log.Debug("the other controller of this name does not respond: taken for a previous instance", zap.String("peer", peer.Addr), zap.Error(err))
		return
	}
	conn.Close()
	if other.name != d.self.o.Name || other.nonce == d.self.nonce {
		return // another controller has that address now, or it is this one
	}
	age := d.self.age()
	if age > other.age || (age == other.age && d.self.nonce > other.nonce) {
		d.self.warnings.error(peer.Addr, "another controller uses this controller's name: stop it, or start it with another --name", zap.String("name", d.self.o.Name))
		return
	}
	d.self.fatalError(fmt.Errorf("another running controller has the name %q, with peer address %s and gossip address %s: give every controller its own --name, or stop that one", d.self.o.Name, peer.Addr, gossip))
}
