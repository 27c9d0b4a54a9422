package cluster

import (
	"context"
	"errors"
	"syscall"
)

// Ping returns nil if a peer responds before ctx ends. Membership gossip takes seconds to tell that.
func (c *Cluster) Ping(ctx context.Context, id uint64) error {
	_, err := c.call(ctx, id, callPing, nil)
	return err
}

// Refuses reports whether the last known address of a replica refuses a connection now. Unlike silence, that shows that
// no controller runs there.
func (p *Port) Refuses(ctx context.Context, id uint64) bool {
	conn, err := p.cluster.links.dialVia(ctx, p.controller(id), 0, Bulk)
	if err == nil {
		conn.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}
