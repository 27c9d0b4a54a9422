package members

// maxUnlisted limits the peers that are known from their handshake only.
const maxUnlisted = 1024

// Endpoint returns the address of the peer with an id.
func (t *Table) Endpoint(id uint64) Endpoint {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.byID[id]; r != nil {
		return Endpoint{r.Peer, r.TLS}
	}
	return t.unlisted[id]
}

// NoteUnlisted keeps the address from a peer's HELLO, so that a response can be sent before gossip
// announces the peer.
func (t *Table) NoteUnlisted(id uint64, at Endpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byID[id] != nil || at.Addr == "" {
		return
	}
	if len(t.unlisted) >= maxUnlisted {
		for other := range t.unlisted {
			delete(t.unlisted, other) // evict any entry: gossip announces real members anyway
			break
		}
	}
	t.unlisted[id] = at
}
