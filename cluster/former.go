package cluster

import "slices"

// maxFormers limits the former instances that are remembered.
const maxFormers = 1024

// noteFormerLocked remembers the instance in r, which is about to be replaced or dropped.
func (m *members) noteFormerLocked(r *record) {
	m.formers = slices.DeleteFunc(m.formers, func(f former) bool { return f.id == r.id })
	if len(m.formers) == maxFormers {
		// A controller that keeps restarting, and is never admitted, must not displace the members.
		i := max(slices.IndexFunc(m.formers, func(f former) bool { return !f.wasMember }), 0)
		m.formers = slices.Delete(m.formers, i, i+1)
	}
	m.formers = append(m.formers, former{id: r.id, gossip: r.gossip, wasMember: r.cluster != 0, left: r.leaves()})
}

// formerOf returns the oldest former instance whose id matches.
func (m *members) formerOf(matches func(id uint64) bool) (_ former, known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, f := range m.formers {
		if matches(f.id) {
			return f, true
		}
	}
	return former{}, false
}

// hasVacated reports whether the former instance whose id matches has announced its exit, or a live controller has taken
// its address.
func (m *members) hasVacated(matches func(id uint64) bool) bool {
	was, known := m.formerOf(matches)
	if !known {
		return false
	}
	return was.left || slices.ContainsFunc(m.all(), func(now Member) bool { return now.Alive && now.Gossip == was.gossip })
}
