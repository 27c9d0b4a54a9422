package index

import "github.com/attunekv/attune"

// Ghosts remembers the uses of keys that were removed from a segment, so that a popular key does not start from
// nothing when it returns. A key has one slot, and replaces the key that had it before. A slot is 0, or holds some
// bits of the hash and the use count; a false match merely misjudges one item.
type Ghosts []uint16

const (
	// GhostsPerItem is the number of slots for each item.
	GhostsPerItem = 2
	minGhosts     = 4
)

// SizedFor returns g, or an empty table if g is far from the right size for a number of items.
func (g Ghosts) SizedFor(items int) Ghosts {
	want := max(items*GhostsPerItem, minGhosts)
	if len(g) < want/2+1 || g.oversized(items) {
		return make(Ghosts, want)
	}
	return g
}

func (g Ghosts) oversized(items int) bool { return len(g) > 4*(items*GhostsPerItem+minGhosts) }

func (g Ghosts) slot(h attune.KeyHash) (slot *uint16, tag uint16) {
	position := uint64(uint32(h[0])) * uint64(len(g)) >> 32
	return &g[position], max(uint16(h[0]>>32)&^MaxUses, MaxUses+1)
}

// Put remembers the uses of a key.
func (g Ghosts) Put(h attune.KeyHash, uses int) {
	if len(g) == 0 {
		return
	}
	slot, tag := g.slot(h)
	*slot = tag | uint16(uses)
}

// Take returns the use count of a key that is written again, including this write, and clears its slot. It returns
// 0 for an unknown key.
func (g Ghosts) Take(h attune.KeyHash) (uses int) {
	if len(g) == 0 {
		return 0
	}
	slot, tag := g.slot(h)
	if *slot&^MaxUses != tag {
		return 0
	}
	uses = int(*slot&MaxUses) + 1
	*slot = 0
	return uses
}

// LeaveGhost remembers the uses of e, which is about to be removed.
func (s *Segment) LeaveGhost(e *Entry) {
	s.wantsGhosts = true
	s.ghosts.Put(e.hash, e.Uses())
}

// TakeGhost gives a new item the uses that its key had before.
func (s *Segment) TakeGhost(e *Entry) { e.SetUses(s.ghosts.Take(e.hash)) }

// WantsGhosts reports whether LeaveGhost was called since SizeGhosts.
func (s *Segment) WantsGhosts() bool { return s.wantsGhosts }

// SizeGhosts gives s as many ghosts as its items need, and returns by how many bytes it has grown.
func (x *Index) SizeGhosts(s *Segment) int64 {
	before := s.counted
	s.ghosts = s.ghosts.SizedFor(min(x.Len()/Segments, int(s.n)))
	s.wantsGhosts = false
	x.Account(s)
	return s.counted - before
}
