package index

import (
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// Entry is the metadata of a key: 48 bytes and no pointer, so the garbage collector never scans a page.
type Entry struct {
	hash    attune.KeyHash
	version attune.Version
	// meta packs, from the highest bit down: the expiry (42 bits), the low 10 bits of the time of last use, the
	// key's length (8 bits), and the state (4 bits).
	meta uint64
	// flagsOrOrigin holds the item's flags. If sizedOrigin is set, it holds the position of the entry's origin
	// instead, and the origin has the flags.
	flagsOrOrigin uint32
	sized         uint32 // from the highest bit: uses (3 bits), sizedOrigin, the value's size (28 bits)
	used          uint32 // the high 32 of the 42 bits of the time of last use
	// Record belongs to the store of the values. The index moves it with the entry, and never interprets it.
	Record kvadapter.Handle
}

// EntrySize is the size of an Entry, in bytes. If it grew, the stored items of a full replica would exceed its memory limit.
const EntrySize = int64(unsafe.Sizeof(Entry{}))

// Overhead is the approximate memory of an entry with its share of the hash table, in bytes.
const Overhead = EntrySize + 8

// The times in an entry are milliseconds since 2020-01-01 UTC in 42 bits, which end in 2159. An expiry of 0 means
// never.
const (
	Epoch   = 1577836800000
	MaxTime = 1<<42 - 1

	metaFetched = 1 << 0
	metaStale   = 1 << 1
	metaLeased  = 1 << 2
	// metaBare marks an entry without bytes. If the entry has an expiry, it is an item whose bytes were freed on
	// this replica only. Without an expiry it is a rule if it has an origin, and otherwise a tombstone, whose flags
	// hold the cause.
	metaBare  = 1 << 3
	metaState = 1<<4 - 1
	keyShift  = 4
	usedShift = 12
	usedBits  = 10
	usedMask  = 1<<usedBits - 1
	timeShift = 22

	usesShift   = 29
	sizedOrigin = 1 << 28
	sizeMask    = sizedOrigin - 1
)

// The largest results of [Entry.Size] and [Entry.Uses].
const (
	MaxSize = sizeMask
	MaxUses = 1<<(32-usesShift) - 1
)

// Time converts unix milliseconds to the time format of an entry. The result is at least 1.
func Time(unix int64) uint64 {
	return uint64(min(max(unix-Epoch, 1), MaxTime))
}

// TimeOf returns the time at which a version was issued.
func TimeOf(v attune.Version) uint64 { return uint64(v) >> timeShift }

// VersionAt returns the first version of a time.
func VersionAt(at uint64) attune.Version { return attune.Version(at << timeShift) }

// NewEntry returns an entry that is in no index, for a model of a cache.
func NewEntry(h attune.KeyHash) Entry { return Entry{hash: h} }

// SetSize sets the Size of a result of NewEntry, up to MaxSize.
func (e *Entry) SetSize(bytes int) { e.sized = e.sized&^sizeMask | uint32(bytes) }

// SetExpires sets the expiry of a result of NewEntry.
func (e *Entry) SetExpires(at uint64) { e.meta = e.meta&(1<<timeShift-1) | at<<timeShift }

// Hash identifies the key.
func (e *Entry) Hash() attune.KeyHash { return e.hash }

// Version is that of the last change.
func (e *Entry) Version() attune.Version { return e.version }

// Fetched reports whether a client has read the value from this replica.
func (e *Entry) Fetched() bool { return e.meta&metaFetched != 0 }

// SetFetched notes a read by a client.
func (e *Entry) SetFetched() { e.meta |= metaFetched }

// ClearFetched notes that the item has a new value.
func (e *Entry) ClearFetched() { e.meta &^= metaFetched }

// Idle is the time since the last use, in milliseconds.
func (e *Entry) Idle(now uint64) uint64 { return now - min(e.UsedAt(), now) }

// Expires is the time of the expiry; 0 means never.
func (e *Entry) Expires() uint64 { return e.meta >> timeShift }

// UsedAt is the time of the last use.
func (e *Entry) UsedAt() uint64 {
	return uint64(e.used)<<usedBits | e.meta>>usedShift&usedMask
}

// Use sets the time of the last use.
func (e *Entry) Use(at uint64) {
	e.used = uint32(at >> usedBits)
	e.meta = e.meta&^(usedMask<<usedShift) | at&usedMask<<usedShift
}

// Size is the length of the value.
func (e *Entry) Size() int { return int(e.sized & sizeMask) }

// Uses is the number of rounds in which the key was used, up to maxUses. Like the time of the last
// use, it is not replicated.
func (e *Entry) Uses() int { return int(e.sized >> usesShift) }

// SetUses sets Uses, to MaxUses at most.
func (e *Entry) SetUses(n int) {
	e.sized = e.sized&(1<<usesShift-1) | uint32(min(n, MaxUses))<<usesShift
}

// KeyLen is the length of the key; 0 if only its hash is known.
func (e *Entry) KeyLen() int { return int(e.meta >> keyShift & 0xff) }

// Expired reports whether the entry has expired at a time in the format of [Time].
func (e *Entry) Expired(at uint64) bool {
	return e.Expires() != 0 && e.Expires() <= at
}

// claimTime is how long a claim is kept, in milliseconds.
const claimTime = 10_000

// Claims reports whether e is a claim, see [attune.Op.Claims], that may still be needed.
func (e *Entry) Claims(at uint64) bool {
	return e.Expires() == 1 && e.Size() == 0 && e.meta&metaLeased != 0 && at < uint64(e.version)>>timeShift+claimTime
}

// Bytes is the size of the item as a client sees it: key and value.
func (e *Entry) Bytes() int64 {
	if e.Bare() {
		return 0
	}
	return int64(e.KeyLen()) + int64(e.Size())
}

// Bare reports whether e names no bytes: it is a tombstone, a rule, or an item that was freed.
func (e *Entry) Bare() bool { return e.meta&metaBare != 0 }

func (e *Entry) hasOrigin() bool { return e.sized&sizedOrigin != 0 }

// IsTombstone reports whether the item was deleted or evicted.
func (e *Entry) IsTombstone() bool { return e.Bare() && e.Expires() == 0 && !e.hasOrigin() }

// IsRule reports whether e is the rule of a flushed prefix.
func (e *Entry) IsRule() bool { return e.Bare() && e.Expires() == 0 && e.hasOrigin() }

// makeRule turns an entry that holds the item of a rule into a rule. It clears the key's length, which an older
// release keeps.
func (e *Entry) makeRule() { e.meta = e.meta&(1<<timeShift-1)&^(0xff<<keyShift) | metaBare }

// makeFreed marks an item whose bytes were freed. A flushed item may have no expiry, and then gets the earliest
// possible one.
func (e *Entry) makeFreed() {
	if e.Expires() == 0 {
		e.meta |= 1 << timeShift
	}
	e.meta |= metaBare
}

// The flags of a tombstone.
const (
	deleted = 0
	evicted = 1
)
