package replica

import "github.com/attunekv/attune"

// ghosts remembers the uses of keys that were removed from a segment, so that a popular key does not start from
// nothing when it returns. A key has one slot, and replaces the key that had it before. A slot is 0, or holds some
// bits of the hash and the use count; a false match merely misjudges one item.
type ghosts []uint16

const (
	ghostsPerItem = 2
	minGhosts     = 4
)

// sizedFor returns g, or an empty table if g is far from the right size for a number of items.
func (g ghosts) sizedFor(items int) ghosts {
	want := max(items*ghostsPerItem, minGhosts)
	if len(g) < want/2+1 || g.oversized(items) {
		return make(ghosts, want)
	}
	return g
}

func (g ghosts) oversized(items int) bool { return len(g) > 4*(items*ghostsPerItem+minGhosts) }

func (g ghosts) slot(h attune.KeyHash) (slot *uint16, tag uint16) {
	position := uint64(uint32(h[0])) * uint64(len(g)) >> 32
	return &g[position], max(uint16(h[0]>>32)&^maxUses, maxUses+1)
}

func (g ghosts) put(h attune.KeyHash, uses int) {
	if len(g) == 0 {
		return
	}
	slot, tag := g.slot(h)
	*slot = tag | uint16(uses)
}

// take returns the use count of a key that is written again, including this write, and clears its slot. It returns
// 0 for an unknown key.
func (g ghosts) take(h attune.KeyHash) (uses int) {
	if len(g) == 0 {
		return 0
	}
	slot, tag := g.slot(h)
	if *slot&^maxUses != tag {
		return 0
	}
	uses = int(*slot&maxUses) + 1
	*slot = 0
	return uses
}
