package cluster

// HasPeers reports whether another controller is known, dead or alive.
func (c *Cluster) HasPeers() bool {
	c.members.mu.Lock()
	defer c.members.mu.Unlock()
	return len(c.members.byID) > 0
}
