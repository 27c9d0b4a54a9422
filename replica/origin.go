package replica

import (
	"unsafe"

	"github.com/attunekv/attune"
)

// For nearly all items the stored version and the cas equal the version, and the entry stores only the version. For
// other items, such as after a touch, the segment also stores an origin. The list of origins is dense, like the
// list of entries.

// origin holds the fields of an item that do not fit into its entry.
type origin struct {
	stored attune.Version
	cas    uint64
	flags  uint32
	owner  uint32 // the position of the entry
}

const originSize = int64(unsafe.Sizeof(origin{}))

// OriginBytes is the further memory of an item that was touched, or whose cas differs from its version.
const OriginBytes = originSize

// originOf returns the stored version, the cas and the flags of an entry. A tombstone has only flags.
func (s *segment) originOf(e *entry) origin {
	switch {
	case e.hasOrigin():
		return *s.origins.at(e.flagsOrOrigin)
	case e.isTombstone():
		return origin{flags: e.flagsOrOrigin}
	}
	return origin{stored: e.version, cas: uint64(e.version), flags: e.flagsOrOrigin}
}

// storedOf returns the version that wrote the bytes of e, which must not be a tombstone.
func (s *segment) storedOf(e *entry) attune.Version {
	if e.hasOrigin() {
		return s.origins.at(e.flagsOrOrigin).stored
	}
	return e.version
}

// setOrigin sets the stored version, the cas and the flags of e, an entry of s. e.version must be set already.
func (s *segment) setOrigin(e *entry, o origin) {
	switch {
	case o.stored == e.version && o.cas == uint64(e.version):
		s.dropOrigin(e)
		e.flagsOrOrigin = o.flags
	case e.hasOrigin():
		o.owner = s.origins.at(e.flagsOrOrigin).owner
		*s.origins.at(e.flagsOrOrigin) = o
	default:
		_, o.owner = s.find(e.hash)
		e.sized |= sizedOrigin
		e.flagsOrOrigin = uint32(s.origins.len())
		s.origins.push(o)
	}
}

// dropOrigin removes the origin of an entry, if it has one. Its flags are then undefined.
func (s *segment) dropOrigin(e *entry) {
	if e.hasOrigin() {
		s.removeOrigin(e)
	}
}

func (s *segment) removeOrigin(e *entry) {
	at := e.flagsOrOrigin
	moved := *s.origins.at(uint32(s.origins.len() - 1))
	*s.origins.at(at) = moved
	s.at(moved.owner).flagsOrOrigin = at
	e.sized &^= sizedOrigin
	s.origins.dropLast()
}

// item returns the item of a live entry. If its bytes were freed it gets the earliest possible
// expiry, as the reader's clock may be behind the clock that freed them.
func (s *segment) item(e *entry) attune.Item {
	it := s.full(e)
	if e.bare() {
		it.Expires, it.Size = 1, 0
	}
	return it
}

// full returns the item of an entry as indexed, without Value, even if its bytes were freed.
func (s *segment) full(e *entry) (it attune.Item) {
	s.fill(e, &it)
	return it
}

// fill is like full, but writes into it, and leaves Value alone. That avoids copying an Item that was just written,
// which stalls the processor.
func (s *segment) fill(e *entry, it *attune.Item) {
	it.Size, it.Flags = e.size(), e.flagsOrOrigin
	it.Version, it.Stored, it.CAS = e.version, e.version, uint64(e.version)
	if e.hasOrigin() {
		o := s.origins.at(e.flagsOrOrigin)
		it.Stored, it.CAS, it.Flags = o.stored, o.cas, o.flags
	}
	it.Stale, it.Leased, it.Fetched = e.meta&metaStale != 0, e.meta&metaLeased != 0, e.meta&metaFetched != 0
	it.Accessed = (int64(e.usedAt()) + epoch) / 1000
	if x := e.expires(); x != 0 {
		it.Expires = int64(x) + epoch
	}
}

// set copies all fields that a Change determines. Recency, uses, Fetched and the handle stay.
func (s *segment) set(e *entry, it *attune.Item, keyLen int) {
	e.version = it.Version
	s.setOrigin(e, origin{stored: it.Stored, cas: it.CAS, flags: it.Flags})
	e.sized = e.sized&^sizeMask | uint32(it.Size)&sizeMask
	e.meta = e.meta&(usedMask<<usedShift|metaFetched) | uint64(keyLen&0xff)<<keyShift
	if it.Expires != 0 {
		e.meta |= entryTime(it.Expires) << timeShift
	}
	if it.Stale {
		e.meta |= metaStale
	}
	if it.Leased {
		e.meta |= metaLeased
	}
}

// setTombstone makes e a tombstone, and sets all of its replicated fields.
func (s *segment) setTombstone(e *entry, m Mark) {
	s.dropOrigin(e)
	*e = entry{hash: e.hash, version: m.Version(), meta: metaBare, used: e.used, record: e.record, flagsOrOrigin: deleted}
	if m.Evicted() {
		e.flagsOrOrigin = evicted
	}
}
