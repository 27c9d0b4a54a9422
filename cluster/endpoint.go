package cluster

// maxUnlisted limits the peers that are known from their handshake only.
const maxUnlisted = 1024

// endpoint returns the address of the peer with an id.
func (m *members) endpoint(id uint64) endpoint {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byID[id]; r != nil {
		return endpoint{r.peer, r.tls}
	}
	return m.unlisted[id]
}

// noteUnlisted keeps the address from a peer's HELLO, so that a response can be sent before gossip
// announces the peer.
func (m *members) noteUnlisted(id uint64, at endpoint) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.byID[id] != nil || at.addr == "" {
		return
	}
	if len(m.unlisted) >= maxUnlisted {
		for other := range m.unlisted {
			delete(m.unlisted, other) // evict any entry: gossip announces real members anyway
			break
		}
	}
	m.unlisted[id] = at
}
