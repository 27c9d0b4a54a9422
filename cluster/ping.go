package cluster

import (
	"context"
	"sync"
)

// Ping returns nil if a peer responds before ctx ends. Membership gossip takes seconds to tell that.
func (c *Cluster) Ping(ctx context.Context, id uint64) error {
	_, err := c.call(ctx, id, callPing, nil)
	return err
}

// RespondingNames pings the members that are alive, and returns the names of those that respond before ctx ends, with this
// controller's own.
func (c *Cluster) RespondingNames(ctx context.Context) (names []string) {
	members := c.Members()
	responds := make([]bool, len(members))
	var pinging sync.WaitGroup
	for i, m := range members {
		pinging.Go(func() { responds[i] = m.Self || (m.Alive && c.Ping(ctx, m.ID) == nil) })
	}
	pinging.Wait()
	for i, m := range members {
		if responds[i] {
			names = append(names, m.Name)
		}
	}
	return names
}
