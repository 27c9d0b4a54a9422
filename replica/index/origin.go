package index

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
func (s *Segment) originOf(e *Entry) origin {
	switch {
	case e.hasOrigin():
		return *s.origins.at(e.flagsOrOrigin)
	case e.IsTombstone():
		return origin{flags: e.flagsOrOrigin}
	}
	return origin{stored: e.version, cas: uint64(e.version), flags: e.flagsOrOrigin}
}

// StoredOf returns the version that wrote the bytes of e, which must not be a tombstone.
func (s *Segment) StoredOf(e *Entry) attune.Version {
	if e.hasOrigin() {
		return s.origins.at(e.flagsOrOrigin).stored
	}
	return e.version
}

// setOrigin sets the stored version, the cas and the flags of e, an entry of s. e.version must be set already.
func (s *Segment) setOrigin(e *Entry, o origin) {
	switch {
	case o.stored == e.version && o.cas == uint64(e.version):
		s.dropOrigin(e)
		e.flagsOrOrigin = o.flags
	case e.hasOrigin():
		o.owner = s.origins.at(e.flagsOrOrigin).owner
		*s.origins.at(e.flagsOrOrigin) = o
	default:
		_, o.owner = s.Find(e.hash)
		e.sized |= sizedOrigin
		e.flagsOrOrigin = uint32(s.origins.len())
		s.origins.push(o)
	}
}

// dropOrigin removes the origin of an entry, if it has one. Its flags are then undefined.
func (s *Segment) dropOrigin(e *Entry) {
	if e.hasOrigin() {
		s.removeOrigin(e)
	}
}

func (s *Segment) removeOrigin(e *Entry) {
	at := e.flagsOrOrigin
	moved := *s.origins.at(uint32(s.origins.len() - 1))
	*s.origins.at(at) = moved
	s.At(moved.owner).flagsOrOrigin = at
	e.sized &^= sizedOrigin
	s.origins.dropLast()
}

// Item returns the item of a live entry. If its bytes were freed it gets the earliest possible
// expiry, as the reader's clock may be behind the clock that freed them.
func (s *Segment) Item(e *Entry) attune.Item {
	it := s.Full(e)
	if e.Bare() {
		it.Expires, it.Size = 1, 0
	}
	return it
}

// Full returns the item of an entry as indexed, without Value, even if its bytes were freed.
func (s *Segment) Full(e *Entry) (it attune.Item) {
	s.Fill(e, &it)
	return it
}

// Fill is like full, but writes into it, and leaves Value alone. That avoids copying an Item that was just written,
// which stalls the processor.
func (s *Segment) Fill(e *Entry, it *attune.Item) {
	it.Size, it.Flags = e.Size(), e.flagsOrOrigin
	it.Version, it.Stored, it.CAS = e.version, e.version, uint64(e.version)
	if e.hasOrigin() {
		o := s.origins.at(e.flagsOrOrigin)
		it.Stored, it.CAS, it.Flags = o.stored, o.cas, o.flags
	}
	it.Stale, it.Leased, it.Fetched = e.meta&metaStale != 0, e.meta&metaLeased != 0, e.meta&metaFetched != 0
	it.Accessed = (int64(e.UsedAt()) + Epoch) / 1000
	if x := e.Expires(); x != 0 {
		it.Expires = int64(x) + Epoch
	}
}

// set copies all fields that a Change determines. Recency, uses, Fetched and the handle stay.
func (s *Segment) set(e *Entry, it *attune.Item, keyLen int) {
	e.version = it.Version
	s.setOrigin(e, origin{stored: it.Stored, cas: it.CAS, flags: it.Flags})
	e.sized = e.sized&^sizeMask | uint32(it.Size)&sizeMask
	e.meta = e.meta&(usedMask<<usedShift|metaFetched) | uint64(keyLen&0xff)<<keyShift
	if it.Expires != 0 {
		e.meta |= Time(it.Expires) << timeShift
	}
	if it.Stale {
		e.meta |= metaStale
	}
	if it.Leased {
		e.meta |= metaLeased
	}
}

// setTombstone makes e a tombstone, and sets all of its replicated fields.
func (s *Segment) setTombstone(e *Entry, m Mark) {
	s.dropOrigin(e)
	*e = Entry{hash: e.hash, version: m.Version(), meta: metaBare, used: e.used, Record: e.Record, flagsOrOrigin: deleted}
	if m.Evicted() {
		e.flagsOrOrigin = evicted
	}
}
