package replica

import (
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// entry is the metadata of a key: 48 bytes and no pointer, so the garbage collector never scans a page.
type entry struct {
	hash    attune.KeyHash
	version attune.Version
	// meta packs, from the highest bit down: the expiry (42 bits), the low 10 bits of the time of last use, the
	// key's length (8 bits), and the state (4 bits).
	meta uint64
	// flagsOrOrigin holds the item's flags. If sizedOrigin is set, it holds the position of the entry's origin
	// instead, and the origin has the flags.
	flagsOrOrigin uint32
	sized         uint32           // from the highest bit: uses (3 bits), sizedOrigin, the value's size (28 bits)
	used          uint32           // the high 32 of the 42 bits of the time of last use
	record        kvadapter.Handle // with a backend in this process; over cache servers, see keys.go
}

const entrySize = int64(unsafe.Sizeof(entry{}))

// TombstoneBytes is the memory of a tombstone, with its share of the hash table. The limit counts it only after
// [Replica.ChargeTombstones].
const TombstoneBytes = indexOverhead

// The times in an entry are milliseconds since 2020-01-01 UTC in 42 bits, which end in 2159. An expiry of 0 means
// never.
const (
	epoch   = 1577836800000
	maxTime = 1<<42 - 1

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
	maxUses     = 1<<(32-usesShift) - 1
)

// entryTime converts unix milliseconds to the time format of an entry. The result is at least 1.
func entryTime(unix int64) uint64 {
	return uint64(min(max(unix-epoch, 1), maxTime))
}

func (e *entry) expires() uint64 { return e.meta >> timeShift }

func (e *entry) usedAt() uint64 {
	return uint64(e.used)<<usedBits | e.meta>>usedShift&usedMask
}

// use sets the time of the last use.
func (e *entry) use(at uint64) {
	e.used = uint32(at >> usedBits)
	e.meta = e.meta&^(usedMask<<usedShift) | at&usedMask<<usedShift
}

// size is the length of the value.
func (e *entry) size() int { return int(e.sized & sizeMask) }

// uses is the number of rounds in which the key was used, up to maxUses. Like the time of the last
// use, it is not replicated.
func (e *entry) uses() int { return int(e.sized >> usesShift) }

func (e *entry) setUses(n int) {
	e.sized = e.sized&(1<<usesShift-1) | uint32(min(n, maxUses))<<usesShift
}

func (e *entry) keyLen() int { return int(e.meta >> keyShift & 0xff) }

// expired reports whether the entry has expired at a time in the format of [entryTime].
func (e *entry) expired(at uint64) bool {
	return e.expires() != 0 && e.expires() <= at
}

// claimTime is how long a claim is kept, in milliseconds.
const claimTime = 10_000

// claims reports whether e is a claim, see [attune.Op.Claims], that may still be needed.
func (e *entry) claims(at uint64) bool {
	return e.expires() == 1 && e.size() == 0 && e.meta&metaLeased != 0 && at < uint64(e.version)>>timeShift+claimTime
}

// bytes is the size of the item as a client sees it: key and value.
func (e *entry) bytes() int64 {
	if e.bare() {
		return 0
	}
	return int64(e.keyLen()) + int64(e.size())
}

func (e *entry) bare() bool { return e.meta&metaBare != 0 }

func (e *entry) hasOrigin() bool { return e.sized&sizedOrigin != 0 }

// isTombstone reports whether the item was deleted or evicted.
func (e *entry) isTombstone() bool { return e.bare() && e.expires() == 0 && !e.hasOrigin() }

// rule reports whether e is the rule of a flushed prefix.
func (e *entry) rule() bool { return e.bare() && e.expires() == 0 && e.hasOrigin() }

// makeRule turns an entry that holds the item of a rule into a rule. It clears the key's length, which an older
// release keeps.
func (e *entry) makeRule() { e.meta = e.meta&(1<<timeShift-1)&^(0xff<<keyShift) | metaBare }

// makeFreed marks an item whose bytes were freed. A flushed item may have no expiry, and then gets the earliest
// possible one.
func (e *entry) makeFreed() {
	if e.expires() == 0 {
		e.meta |= 1 << timeShift
	}
	e.meta |= metaBare
}

// The flags of a tombstone.
const (
	deleted = 0
	evicted = 1
)
