package cluster

// Abort aborts the connections of class Calls with a peer, in both directions. The kernel
// discards their data: what this controller sent and the peer's machine has not acknowledged,
// and what the peer sent and was not read here. A connection that is merely closed delivers
// that once the network works again. The next frame opens a new connection.
func (c *Cluster) Abort(id uint64) {
	c.linksMu.RLock()
	l := c.links[linkKey{id, Calls}]
	c.linksMu.RUnlock()
	if l != nil {
		l.mu.Lock()
		if l.conn != nil {
			if tcp := tcpOf(l.conn); tcp != nil {
				tcp.SetLinger(0)
			}
			l.conn.Close() // its reader marks it as broken
		}
		l.mu.Unlock()
	}
	c.connsMu.Lock()
	defer c.connsMu.Unlock()
	for conn, p := range c.conns {
		if p.from == id && p.class == Calls {
			conn.Close()
		}
	}
}
