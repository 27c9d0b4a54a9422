package cluster

import "context"

// Ping returns nil if a peer responds before ctx ends. Membership gossip takes seconds to tell that.
func (c *Cluster) Ping(ctx context.Context, id uint64) error {
	_, err := c.call(ctx, id, callPing, nil)
	return err
}
