package cluster

import "fmt"

// nameOf returns the name of the member with an id, "" if gossip has not announced it.
func (m *members) nameOf(id uint64) string {
	member, _ := m.find(id)
	return member.Name
}

// describe returns the name of a peer for logs and errors, or its id while gossip has not announced
// it.
func (m *members) describe(id uint64) string {
	if name := m.nameOf(id); name != "" {
		return name
	}
	return fmt.Sprintf("controller %016x", id)
}

// nameAt returns the name of a member whose gossip address matches, "" for none.
func (m *members) nameAt(matches func(name, gossip string) bool) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, r := range m.byName {
		if matches(name, r.gossip) {
			return name
		}
	}
	return ""
}

// idOf returns the id of the peer with a name, 0 if gossip has not announced it.
func (m *members) idOf(name string) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byName[name]; r != nil {
		return r.id
	}
	return 0
}

// joinOf returns the hash of the Join of the peer with a name, 0 if gossip has not announced it.
func (m *members) joinOf(name string) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byName[name]; r != nil {
		return r.join
	}
	return 0
}
