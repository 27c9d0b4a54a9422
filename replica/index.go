package replica

import (
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// index holds the entries of all keys, in segments, with their totals. It compares no changes, reads no clock, and
// calls no backend outside this process.
type index struct {
	seed   uint64
	gen    uint32
	tombs  bool              // Options.Tombstones
	memory kvadapter.Records // of a backend in this process; else nil
	// records is what the handles of entries refer to: memory, the keys of cache servers (keys.go), or nil.
	records kvadapter.Records
	cost    kvadapter.Cost // of a backend with a capacity; else nil

	floor    atomic.Uint64 // entries up to this version are flushed
	size     atomic.Int64  // of the index, in bytes
	items    atomic.Int64  // entries that have bytes
	bare     atomic.Int64  // entries without bytes
	charged  atomic.Int64  // bytes of tombstones that count against the limit
	expiring atomic.Int64  // items with an expiry
	soonest  atomic.Uint64 // no item expires earlier, except items that a deadSearch has yet to visit

	backendUsage atomic.Int64 // the cost of all items; counted only if cost is set
	provisional  atomic.Int64 // bytes of the texts of keys that give way to items: see Replica.fitKeys
	compacted    atomic.Int64 // how many bytes changes may still free before they compact again

	rules rules // of flushed prefixes

	segs [segments]segment
}

func (x *index) init(seed uint64, gen uint32, tombs bool) {
	x.seed, x.gen, x.tombs = seed, gen, tombs
	x.rules.init(seed)
	x.soonest.Store(maxTime)
	for i := range x.segs {
		x.segs[i].table = newTable(0)
		x.account(&x.segs[i])
	}
}

// Hash returns the hash that identifies a key in this shard.
func (x *index) Hash(text []byte) attune.KeyHash { return hashOf(text, x.seed) }

func hashOf(text []byte, seed uint64) attune.KeyHash {
	h := xxh3.Hash128Seed(text, seed)
	return attune.KeyHash{h.Hi, h.Lo}
}

// Seed returns the seed of the hash.
func (x *index) Seed() uint64 { return x.seed }

// Floor is the version up to which items are flushed, set by Flush or Install.
func (x *index) Floor() attune.Version { return attune.Version(x.floor.Load()) }

// Len is the number of items in the index, including expired and flushed items, but not tombstones.
func (x *index) Len() int { return int(x.items.Load()) }

// KeyBytes returns the total length of the keys of the items. It scans the whole index.
func (x *index) KeyBytes() (n int64) {
	x.walkAll(func(_ *segment, e *entry, _ uint32) {
		if !e.bare() {
			n += int64(e.keyLen())
		}
	})
	return n
}

// Expiring is the number of entries that have an expiry, expired ones included.
func (x *index) Expiring() int64 { return x.expiring.Load() }

// segment selects a segment by the top byte of the hash's first word; its table uses the second
// word.
func (x *index) segment(h attune.KeyHash) *segment { return &x.segs[h[0]>>56] }

// lockAll locks all segments: everything until unlockAll appears atomic to the readers and writers of all keys. No
// other code holds more than one of the locks.
func (x *index) lockAll() {
	for i := range x.segs {
		x.segs[i].mu.Lock()
	}
}

func (x *index) unlockAll() {
	for i := range x.segs {
		x.segs[i].mu.Unlock()
	}
}

// lookup finds a key's entry, unless it is a tombstone or was flushed.
func (x *index) lookup(s *segment, h attune.KeyHash) *entry {
	return x.visible(s, &attune.Key{Hash: h})
}

// visible is lookup for clients: if the key has its text, a flush of its prefix counts, too.
func (x *index) visible(s *segment, key *attune.Key) *entry {
	e, _ := s.find(key.Hash)
	switch {
	case e == nil || e.isTombstone():
		return nil
	case uint64(e.version) <= x.floor.Load() || x.rules.hides(s, e, key.Text):
		s.flushed++
		return nil
	}
	return e
}

// names reports whether the entry of key refers to the bytes that version stored wrote, with that size.
func (x *index) names(s *segment, key attune.Key, stored attune.Version, size int) bool {
	e := x.lookup(s, key.Hash)
	return e != nil && !e.bare() && s.storedOf(e) == stored && e.size() == size
}

func (x *index) stamp(it *attune.Item) kvadapter.Stamp {
	return kvadapter.Stamp{Gen: x.gen, Version: it.Stored}
}

// matchesItem reports whether rec holds the stored version of the item. The size is compared because
// another program that appends to an item in a shared backend leaves the stamp unchanged.
func (x *index) matchesItem(it *attune.Item, rec *kvadapter.Record) bool {
	return rec.Stamp == x.stamp(it) && len(rec.Value) == it.Size
}

// MarkOf is the mark of a key's entry or tombstone; 0 if there is none.
func (x *index) MarkOf(h attune.KeyHash) Mark {
	s := x.segment(h)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, _ := s.find(h)
	return e.mark(x.Floor())
}

// HasItem reports whether the entry of a key names bytes. A tombstone does not, nor does the rule of a flushed prefix.
func (x *index) HasItem(h attune.KeyHash) bool {
	s := x.segment(h)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, _ := s.find(h)
	return e != nil && !e.bare()
}

// IsRule reports whether the entry of a key is the rule of a flushed prefix.
func (x *index) IsRule(h attune.KeyHash) bool {
	s := x.segment(h)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, _ := s.find(h)
	return e != nil && e.rule()
}

// remove removes the entry at position i, and only then frees its record, which an open Save may have to copy.
func (x *index) remove(s *segment, i uint32) {
	e := s.at(i)
	removed := *e
	x.count(s, e, -1)
	s.remove(i)
	x.release(&removed)
	x.account(s)
}

// set is segment.set, and accounts for an origin that it adds or removes.
func (x *index) set(s *segment, e *entry, it *attune.Item, keyLen int) {
	had := e.hasOrigin()
	s.set(e, it, keyLen)
	if e.hasOrigin() != had {
		x.account(s)
	}
}

// count adds (1) or subtracts (-1) e in the totals.
func (x *index) count(s *segment, e *entry, by int64) {
	x.countSize(s, e, by)
	x.number(e.bare()).Add(by)
}

// countSize is count without updating the number of entries.
func (x *index) countSize(s *segment, e *entry, by int64) {
	x.countBytes(s, e, by)
	x.countExpiring(e, by)
}

// countExpiring adds by to expiring if e has an expiry.
func (x *index) countExpiring(e *entry, by int64) {
	if e.expires() == 0 {
		return
	}
	x.expiring.Add(by)
	if by > 0 && !e.bare() {
		lower(&x.soonest, e.expires())
	}
}

// number returns the counter of the entries without bytes if bare is set, and otherwise of those with bytes.
func (x *index) number(bare bool) *atomic.Int64 {
	if bare {
		return &x.bare
	}
	return &x.items
}

// account brings the size of the index up to date after s grew or shrank.
func (x *index) account(s *segment) {
	if m := s.memory(); m != s.counted {
		x.size.Add(m - s.counted)
		s.counted = m
	}
}

// Digest hashes the replicated state: the floor, and all entries above it. It leaves out Fetched and Accessed and,
// with tombstones, the key's length. Replicas that applied the same changes have the same digest, whatever the
// order of their entries. Digest scans the whole index, and its result is meaningless if changes are applied
// meanwhile.
func (x *index) Digest() uint64 {
	var b [entryLen]byte
	floor := x.floor.Load()
	le.PutUint64(b[:], floor)
	sum := xxh3.Hash(b[:8])
	x.walkAll(func(s *segment, at *entry, _ uint32) {
		e := s.flatten(at).replicated()
		if uint64(e.version) <= floor {
			return
		}
		if x.tombs {
			e.meta &^= 0xff << keyShift // unknown to a replica without the key's text
		}
		e.encode(&b)
		sum += xxh3.Hash(b[:entryLen-4]) // leaves out used, the last field
	})
	return sum
}
