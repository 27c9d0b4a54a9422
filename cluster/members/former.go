package members

import "slices"

// maxFormers limits the former instances that are remembered.
const maxFormers = 1024

// noteFormerLocked remembers the instance in r, which is about to be replaced or dropped.
func (t *Table) noteFormerLocked(r *record) {
	t.formers = slices.DeleteFunc(t.formers, func(f former) bool { return f.id == r.ID })
	if len(t.formers) == maxFormers {
		// A controller that keeps restarting, and is never admitted, must not displace the members.
		i := max(slices.IndexFunc(t.formers, func(f former) bool { return !f.wasMember }), 0)
		t.formers = slices.Delete(t.formers, i, i+1)
	}
	t.formers = append(t.formers, former{id: r.ID, gossip: r.gossip, wasMember: r.Cluster != 0, left: r.leaves()})
}

// formerOf returns the oldest former instance whose id matches.
func (t *Table) formerOf(matches func(id uint64) bool) (_ former, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range t.formers {
		if matches(f.id) {
			return f, true
		}
	}
	return former{}, false
}

// HasVacated reports whether the former instance whose id matches has announced its exit, or a live controller has taken
// its address.
func (t *Table) HasVacated(matches func(id uint64) bool) bool {
	was, known := t.formerOf(matches)
	if !known {
		return false
	}
	return was.left || slices.ContainsFunc(t.All(), func(now Member) bool { return now.Alive && now.Gossip == was.gossip })
}
