package members

import "fmt"

// NameOf returns the name of the member with an id, "" if gossip has not announced it.
func (t *Table) NameOf(id uint64) string {
	member, _ := t.Find(id)
	return member.Name
}

// Describe returns the name of a peer for logs and errors, or its id while gossip has not announced
// it.
func (t *Table) Describe(id uint64) string {
	if name := t.NameOf(id); name != "" {
		return name
	}
	return fmt.Sprintf("controller %016x", id)
}

// NameAt returns the name of a member whose gossip address matches, "" for none.
func (t *Table) NameAt(matches func(name, gossip string) bool) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, r := range t.byName {
		if matches(name, r.gossip) {
			return name
		}
	}
	return ""
}

// IDOf returns the id of the peer with a name, 0 if gossip has not announced it.
func (t *Table) IDOf(name string) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.byName[name]; r != nil {
		return r.ID
	}
	return 0
}

// JoinOf returns the hash of the Join of the peer with a name, 0 if gossip has not announced it.
func (t *Table) JoinOf(name string) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.byName[name]; r != nil {
		return r.Join
	}
	return 0
}
