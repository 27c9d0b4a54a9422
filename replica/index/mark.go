package index

import (
	"math/bits"

	"github.com/attunekv/attune"
)

// Mark encodes a key's replicated state in one word: the version of its entry, and in the highest
// bit, which versions do not reach before 2089, whether exactly that version was evicted. Zero is
// no entry. Of two marks of a key the one that is Newer wins on every replica.
type Mark uint64

const markEvicted Mark = 1 << 63

// MarkOf is the mark of an entry.
func MarkOf(v attune.Version, evicted bool) Mark {
	if evicted {
		return Mark(v) | markEvicted
	}
	return Mark(v)
}

// Version is the version of the entry, or of the evicted item.
func (m Mark) Version() attune.Version { return attune.Version(m &^ markEvicted) }

// Evicted reports whether m is the mark of a version that was evicted.
func (m Mark) Evicted() bool { return m&markEvicted != 0 }

// Newer reports whether m wins over o: by version, and at equal versions an eviction wins.
func (m Mark) Newer(o Mark) bool {
	return bits.RotateLeft64(uint64(m), 1) > bits.RotateLeft64(uint64(o), 1)
}

// Mark returns the mark of e, or zero if e is nil or flushed.
func (e *Entry) Mark(floor attune.Version) Mark {
	if e == nil || e.version <= floor {
		return 0
	}
	return MarkOf(e.version, e.IsTombstone() && e.flagsOrOrigin == evicted)
}

// VersionsOf returns the mark of a key, and the version that wrote its value. stored is 0 for a tombstone, and if the
// mark is 0.
func (x *Index) VersionsOf(h attune.KeyHash) (m Mark, stored attune.Version) {
	s := x.Segment(h)
	s.Lock()
	defer s.Unlock()
	e, _ := s.Find(h)
	m = e.Mark(x.Floor())
	if m == 0 || e.IsTombstone() {
		return m, 0
	}
	return m, s.StoredOf(e)
}

// Key64 identifies a key between peers: the byte that picks its segment here, and 7 bytes of the
// word that picks the slot.
func Key64(h attune.KeyHash) uint64 { return h[0]&(0xff<<56) | h[1]&(1<<56-1) }

// Collectable reports whether e may be dropped at the GC horizon. It uses no local clock, so
// all replicas drop the same entries.
func (e *Entry) Collectable(horizon attune.Version) bool {
	return e.version <= horizon && (e.IsTombstone() || e.Expired(uint64(horizon)>>timeShift))
}

// SetCollected sets the GC horizon: all replicas have all changes up to that version, so tombstones
// up to it may be dropped. A change with such a version, for a key without an entry, is rejected.
// The horizon never decreases.
func (x *Index) SetCollected(horizon attune.Version) { raise(&x.collected, uint64(horizon)) }

// Collected is the GC horizon; 0 if it was never set.
func (x *Index) Collected() attune.Version { return attune.Version(x.collected.Load()) }

// Removal returns the change that removes exactly one version of a key.
func Removal(h attune.KeyHash, v attune.Version) attune.Change {
	return attune.Change{Key: attune.Key{Hash: h}, Item: attune.Item{Deleted: true}, Prior: v}
}

// Evicts reports whether c is the eviction of exactly one version. An eviction is not a write: it removes the item
// only where that version is the newest.
func Evicts(c *attune.Change) bool { return c.Item.Deleted && c.Item.Version == c.Prior }
