package cluster

import (
	"fmt"
	"maps"
	"net"
	"slices"

	"github.com/attunekv/attune/internal/resource/budget"
)

// Open opens both ports and starts to search for peers, without waiting for any. Register
// handlers before SetCluster: until then no peer sends frames, and calls and streams of a kind
// without handler are rejected.
func Open(o Options) (*Cluster, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	o.Budget = budget.OrDefault(o.Budget)
	self := newIdentity(o)
	listener, err := self.o.Net.Listen(o.Peer) // served once gossip is open too
	if err != nil {
		return nil, fmt.Errorf("peer address: %w", err)
	}
	life := newLifetime()
	c := &Cluster{identity: self, life: life, members: self.newTable(), buses: newBuses(), listener: listener}
	c.conns = newConns(self.warnings, o.MaxConns)
	c.requests.account = &o.Budget.Calls
	c.faults.open(life, c.members, self.log)
	c.faults.abort = c.Abort
	c.links = &links{
		self: self, life: life, members: c.members, faults: &c.faults, calls: &c.calls, stats: &c.stats,
		down: c.linkDown, byKey: make(map[linkKey]*link),
	}
	c.streams = &streams{life: life, conns: c.conns, faults: &c.faults, stats: &c.stats[Bulk]}
	c.discovery = &discovery{self: self, life: life, members: c.members, faults: &c.faults, links: c.links, conns: c.conns, peerPort: listener.Addr().(*net.TCPAddr)}
	c.discovery.publishing = make(chan struct{}, 1)
	c.links.foreign = c.contactSuccessor
	c.discovery.keys.open(o.GossipKeys)
	c.Bus = newBus(c, 0, 0)
	c.callees[callPromise].Store(&callHandler{DefaultLimit, c.handlePromise})
	c.callees[callLeave].Store(&callHandler{DefaultLimit, c.handleLeave})
	c.callees[callPing].Store(&callHandler{DefaultLimit, c.handlePing})
	if err := c.discovery.openGossip(); err != nil {
		c.Close()
		return nil, err
	}
	life.wg.Go(c.accept)
	life.wg.Go(c.discovery.join)
	life.wg.Go(c.discovery.announce)
	life.wg.Go(c.discovery.recall)
	life.wg.Go(c.notify)
	life.wg.Go(c.watchPaths)
	return c, nil
}

// notify calls the functions registered with OnChange, until Close.
func (c *Cluster) notify() {
	for {
		select {
		case <-c.members.Changes():
			for _, bus := range append(slices.Collect(maps.Values(c.buses.all())), c.Bus) {
				if fn := bus.onChange.Load(); fn != nil {
					(*fn)()
				}
			}
		case <-c.life.ctx.Done():
			return
		}
	}
}

// linkDown calls the functions registered with OnDown.
func (c *Cluster) linkDown(id uint64, class Class) {
	c.Bus.down(id, class)
	for _, bus := range c.buses.all() {
		bus.down(id, class)
	}
}

// contactSuccessor makes gossip meet the controller of another cluster that has the address of a live member.
func (c *Cluster) contactSuccessor(id uint64) {
	if m, _ := c.Member(id); m.Alive {
		c.discovery.contact(m.Gossip, c.discovery.seeds.reasonAt(m.Gossip))
	}
}
