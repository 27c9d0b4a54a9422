package replica

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// entry is the metadata of a key: one cache line and no pointer, so the
// garbage collector never scans a page.
type entry struct {
	hash    attune.KeyHash
	version attune.Version
	stored  attune.Version
	cas     uint64
	// meta is, from the top: expires (42 bits), the low 10 bits of used,
	// the key's length (8), state (4).
	meta   uint64
	flags  uint32
	sized  uint32           // from the top: uses (3 bits), the size of the value (29)
	used   uint32           // the high 32 of 42 bits
	record kvadapter.Handle // with a backend in this process; see segment.handle
}

// The times in an entry are milliseconds since 2020-01-01 UTC in 42 bits, which
// end in 2159. Expiry 0 is never.
const (
	epoch   = 1577836800000
	maxTime = 1<<42 - 1

	metaFetched = 1 << 0
	metaStale   = 1 << 1
	metaLeased  = 1 << 2
	// metaBare marks an entry without bytes, in an index with tombstones. With a stored version it
	// is an expired item whose bytes were freed on this replica only; otherwise it is a tombstone,
	// and flags holds the cause.
	metaBare  = 1 << 3
	metaState = 1<<4 - 1
	keyShift  = 4
	usedShift = 12
	usedBits  = 10
	usedMask  = 1<<usedBits - 1
	timeShift = 22

	usesShift = 29
	sizeMask  = 1<<usesShift - 1
	maxUses   = 1<<(32-usesShift) - 1
)

// since converts unix milliseconds to an entry's time, which is at least 1.
func since(unix int64) uint64 {
	return uint64(min(max(unix-epoch, 1), maxTime))
}

func (e *entry) expires() uint64 { return e.meta >> timeShift }

func (e *entry) usedAt() uint64 {
	return uint64(e.used)<<usedBits | e.meta>>usedShift&usedMask
}

func (e *entry) use(at uint64) {
	e.used = uint32(at >> usedBits)
	e.meta = e.meta&^(usedMask<<usedShift) | at&usedMask<<usedShift
}

// size is the length of the value.
func (e *entry) size() int { return int(e.sized & sizeMask) }

// uses is the number of rounds in which the key was used, up to maxUses. Like the time of the last
// use, it is not replicated.
func (e *entry) uses() int { return int(e.sized >> usesShift) }

func (e *entry) setUses(n int) { e.sized = e.sized&sizeMask | uint32(min(n, maxUses))<<usesShift }

func (e *entry) keyLen() int { return int(e.meta >> keyShift & 0xff) }

// expired reports whether the entry has expired at a time in the format of since.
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

// isTombstone reports whether the item was deleted or evicted.
func (e *entry) isTombstone() bool { return e.meta&metaBare != 0 && e.stored == 0 }

// The flags of a tombstone.
const (
	deleted = 0
	evicted = 1
)

// setTombstone makes e a tombstone, and sets all of its replicated fields.
func (e *entry) setTombstone(m Mark) {
	*e = entry{hash: e.hash, version: m.Version(), meta: metaBare, used: e.used, record: e.record, flags: deleted}
	if m.Evicted() {
		e.flags = evicted
	}
}

// item returns the item of a live entry. If its bytes were freed it gets the earliest possible
// expiry, as the reader's clock may be behind the clock that freed them.
func (e *entry) item() attune.Item {
	it := e.full()
	if e.bare() {
		it.Expires, it.Size = 1, 0
	}
	return it
}

func (e *entry) full() (it attune.Item) {
	e.fill(&it)
	return it
}

// fill is full in place, and leaves Value alone. A copy of an Item that was just written stalls the
// processor.
func (e *entry) fill(it *attune.Item) {
	it.Size, it.Flags = e.size(), e.flags
	it.Version, it.Stored, it.CAS = e.version, e.stored, e.cas
	it.Stale, it.Leased, it.Fetched = e.meta&metaStale != 0, e.meta&metaLeased != 0, e.meta&metaFetched != 0
	it.Accessed = (int64(e.usedAt()) + epoch) / 1000
	if x := e.expires(); x != 0 {
		it.Expires = int64(x) + epoch
	}
}

// set copies all fields that a Change determines. Recency, uses, Fetched and the handle stay.
func (e *entry) set(it *attune.Item, keyLen int) {
	e.version, e.stored, e.cas = it.Version, it.Stored, it.CAS
	e.flags, e.sized = it.Flags, e.sized&^sizeMask|uint32(it.Size)
	e.meta = e.meta&(usedMask<<usedShift|metaFetched) | uint64(keyLen&0xff)<<keyShift
	if it.Expires != 0 {
		e.meta |= since(it.Expires) << timeShift
	}
	if it.Stale {
		e.meta |= metaStale
	}
	if it.Leased {
		e.meta |= metaLeased
	}
}
