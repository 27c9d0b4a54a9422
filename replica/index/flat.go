package index

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/attunekv/attune"
)

// FlatLen is the size of an encoded FlatEntry. Its fields are, in little endian:
//
//	16 hash  8 version  8 stored  8 cas  8 meta  4 flags  4 size  4 used
const FlatLen = 60

// The limits that Decide and the protocols enforce, in bytes.
const (
	MaxKey   = 250
	MaxValue = 128 << 20
)

// ErrCorrupt means that the bytes of a state were not written by a replica, or have changed in transit. They must be
// sent again.
var ErrCorrupt = errors.New("corrupt stream")

var le = binary.LittleEndian

// FlatEntry is an entry in the form that a snapshot stores.
type FlatEntry struct {
	Hash              attune.KeyHash
	Version, Stored   attune.Version
	CAS, Meta         uint64
	Flags, Size, Used uint32
}

// Flatten returns e as a snapshot stores it.
func (s *Segment) Flatten(e *Entry) FlatEntry {
	o := s.originOf(e)
	meta := e.meta &^ metaFetched
	if !e.IsTombstone() {
		meta &^= metaBare // freeing is not replicated
	}
	return FlatEntry{e.hash, e.version, o.stored, o.cas, meta, o.flags, uint32(e.Size()), e.used}
}

// InsertFlat adds the entry of a hash that has none.
func (s *Segment) InsertFlat(flat *FlatEntry) *Entry {
	e := s.insert(flat.Hash)
	e.version, e.meta, e.sized, e.used = flat.Version, flat.Meta, flat.Size, flat.Used
	if e.Bare() {
		e.flagsOrOrigin = flat.Flags
	} else {
		s.setOrigin(e, origin{stored: flat.Stored, cas: flat.CAS, flags: flat.Flags})
	}
	if IsRule(&attune.Item{Stored: flat.Stored, CAS: flat.CAS, Flags: flat.Flags}) {
		e.makeRule()
	}
	s.lowerBounds(s.n - 1)
	return e
}

// UsedAt is the time of the last use.
func (e *FlatEntry) UsedAt() uint64 { return (&Entry{meta: e.Meta, used: e.Used}).UsedAt() }

// Replicated returns e without the time of its last use.
func (e FlatEntry) Replicated() FlatEntry {
	e.Meta &^= usedMask << usedShift
	e.Used = 0
	return e
}

// Encode writes e into b.
func (e *FlatEntry) Encode(b *[FlatLen]byte) {
	le.PutUint64(b[0:], e.Hash[0])
	le.PutUint64(b[8:], e.Hash[1])
	le.PutUint64(b[16:], uint64(e.Version))
	le.PutUint64(b[24:], uint64(e.Stored))
	le.PutUint64(b[32:], e.CAS)
	le.PutUint64(b[40:], e.Meta)
	le.PutUint32(b[48:], e.Flags)
	le.PutUint32(b[52:], e.Size)
	le.PutUint32(b[56:], e.Used)
}

// Decode parses and validates an entry. It accepts tombstones only if tombs is set.
func (e *FlatEntry) Decode(b *[FlatLen]byte, tombs bool) error {
	*e = FlatEntry{
		Hash:    attune.KeyHash{le.Uint64(b[0:]), le.Uint64(b[8:])},
		Version: attune.Version(le.Uint64(b[16:])),
		Stored:  attune.Version(le.Uint64(b[24:])),
		CAS:     le.Uint64(b[32:]),
		Meta:    le.Uint64(b[40:]),
		Flags:   le.Uint32(b[48:]),
		Size:    le.Uint32(b[52:]),
		Used:    le.Uint32(b[56:]),
	}
	if tombs && e.Meta&metaBare != 0 {
		empty := FlatEntry{
			Hash: e.Hash, Version: Mark(e.Version).Version(), Meta: e.Meta&(usedMask<<usedShift) | metaBare,
			Flags: min(e.Flags, evicted), Used: e.Used,
		}
		if *e != empty {
			return fmt.Errorf("%w: a tombstone that is not empty", ErrCorrupt)
		}
		if e.Version == 0 {
			return fmt.Errorf("%w: a tombstone without a version", ErrCorrupt)
		}
		return nil
	}
	switch keyLen := e.Meta >> keyShift & 0xff; {
	case e.Version == 0:
		return fmt.Errorf("%w: an entry without a version", ErrCorrupt)
	case e.Meta&metaState&^(metaStale|metaLeased) != 0:
		return fmt.Errorf("%w: entry of unknown state %#x", ErrCorrupt, e.Meta&metaState)
	case keyLen > MaxKey || e.Size > MaxValue:
		return fmt.Errorf("%w: entry with a key of %d and a value of %d bytes", ErrCorrupt, keyLen, e.Size)
	}
	return nil
}

// AddFlat is [Segment.InsertFlat] for an index that no client uses yet. It also updates the totals and the rules.
func (x *Index) AddFlat(flat *FlatEntry) *Entry {
	s := x.Segment(flat.Hash)
	e := s.InsertFlat(flat)
	if e.IsRule() {
		x.Rules.put(e, flat.Flags)
	}
	x.count(s, e, 1)
	return e
}

// DropEntries frees the entries of s. The totals still include them, as the caller will insert them again.
func (s *Segment) DropEntries() {
	*s = Segment{table: newTable(0), Counters: s.Counters, counted: s.counted}
}

// TakeEntries moves all entries of from to s, which has none of their keys. Of the totals it updates only the bytes.
func (x *Index) TakeEntries(s, from *Segment) {
	if s.n == 0 {
		s.table, s.pages, s.few, s.origins, s.n = from.table, from.pages, from.few, from.origins, from.n
		s.rehashing = from.rehashing
		s.soonest = from.soonest
	} else {
		for i := range from.n {
			moved := from.At(i)
			e := s.insert(moved.hash)
			*e = *moved
			s.lowerBounds(s.n - 1)
			if moved.hasOrigin() {
				e.sized &^= sizedOrigin
				s.setOrigin(e, from.originOf(moved))
			}
		}
	}
	s.Bytes += from.Bytes
	x.Account(s)
	*from = Segment{} // the collector can free it while the next segments grow
}

// TakeTotals adds the totals of an index whose entries x has taken, and adopts its floor and its rules.
func (x *Index) TakeTotals(from *Index) {
	x.Rules.replace(&from.Rules.RuleSet, from.Floor())
	x.floor.Store(from.floor.Load())
	x.items.Add(from.items.Load())
	x.backendUsage.Add(from.backendUsage.Load())
	x.bare.Add(from.bare.Load())
	x.expiring.Add(from.expiring.Load())
	lower(&x.soonest, from.soonest.Load())
}
