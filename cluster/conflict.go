package cluster

import (
	"fmt"
	"time"

	"go.uber.org/zap"
)

// nameConflict handles a member that gossips with this controller's name from another
// address. If it is dead, it is the previous instance of this controller, and its peers will
// detect that soon. If it is running, the younger of the two must stop. Both request each
// other's age, so both reach the same result without comparing clocks.
func (c *Cluster) nameConflict(peer endpoint, gossip string) {
	s := &c.seeds
	s.mu.Lock()
	defer s.mu.Unlock()
	// Peers do not accept this controller while they take the other one for alive, so it
	// contacts them more often than usual.
	s.searchAllUntil = time.Now().Add(searchAllFor)
	if s.resolving || c.ctx.Err() != nil {
		return
	}
	s.resolving = true
	// This is a goroutine of memberlist, for which Close does not wait. Close takes the
	// same lock before it waits for the goroutines of this package.
	c.wg.Go(func() {
		c.resolveConflict(peer, gossip)
		s.mu.Lock()
		s.resolving = false
		s.mu.Unlock()
	})
}

// resolveConflict identifies the controller at an address, and stops the younger one.
func (c *Cluster) resolveConflict(peer endpoint, gossip string) {
	conn, other, err := c.handshake(c.ctx, peer, 0, Calls)
	if err != nil {
		c.log.Debug("the other controller of this name does not respond: taken for a previous instance", zap.String("peer", peer.addr), zap.Error(err))
		return
	}
	conn.Close()
	if other.name != c.o.Name || other.nonce == c.nonce {
		return // another controller has that address now, or it is this one
	}
	age := c.age()
	if age > other.age || age == other.age && c.nonce > other.nonce {
		c.warnings.error(peer.addr, "another controller uses this controller's name: stop it, or start it with another --name", zap.String("name", c.o.Name))
		return
	}
	c.fatalError(fmt.Errorf("another running controller has the name %q, with peer address %s and gossip address %s: give every controller its own --name, or stop that one", c.o.Name, peer.addr, gossip))
}
