package index

import (
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/prefetch"
)

// Segments is the number of segments of the index. Each has its own lock.
const Segments = 256

// MaxMemoryLimit is the largest memory limit, in bytes, whose entries the tables of an index can hold.
const MaxMemoryLimit int64 = 2 << 40

// Slack is the approximate maximum of memory that an index uses beyond its entries, in bytes.
const Slack int64 = Segments * (pageSize + pageSize/4)

const (
	// pageSize is small to limit unused memory: 256 segments waste at most 640 KiB on pages that they
	// have just allocated or are about to release. The heap has no waste at this size.
	pageSize = 2048
	// PageLen is the number of entries in a page. It is even.
	PageLen = 42
	// maxFew is how many entries a segment holds before it gets a page. With many shards most segments are that small,
	// and their pages would take a quarter of a small limit.
	maxFew = 24
)

type page struct {
	entries [PageLen]Entry
	bounds  // in the bytes that the entries leave of pageSize
}

// Segment is one of 256 parts of the index. Its entries are dense, at positions
// 0 to n-1: removing one moves the last into the hole. So there is no free
// list, a random position is always an entry, and pages that are not needed any
// more are released.
type Segment struct {
	// The lock guards everything below. No blocking call is made under it.
	gatedMutex
	table     table
	rehashing *rehashing // nil if table has all entries
	pages     []*page
	n         uint32
	origins   origins
	few       []Entry // stands in for the first page, as long as there is none; its length is even
	soonest   uint64  // no item expires earlier

	ghosts      Ghosts // nil until the replica is nearly full
	wantsGhosts bool   // an item was removed under pressure since the last new one

	removals removals

	views []*View // those that are open

	counted int64 // bytes of this segment that Index.Memory includes
	Counters
	_ [16]byte // the next segment's mutex is on another cache line
}

// Len is the number of entries.
func (s *Segment) Len() uint32 { return s.n }

// At returns the entry at a position below Len. It is valid until an entry is added or removed.
func (s *Segment) At(i uint32) *Entry {
	if int(i/PageLen) >= len(s.pages) {
		return &s.few[i]
	}
	p := s.pages[i/PageLen]
	if p == nil { // else the compiler's nil check reads the page: one more cache miss
		panic("replica: an entry without a page")
	}
	return &p.entries[i%PageLen]
}

// prefetch loads the cache line in which the entry at position i begins, if there is one. Scans call it a
// page ahead, as pages are scattered and the processor cannot predict the next one.
func (s *Segment) prefetch(i uint32) {
	if i < s.n {
		prefetch.Line(unsafe.Pointer(s.At(i)))
	}
}

// PrefetchPair loads an entry at an even position, and the next one.
func PrefetchPair(e *Entry) {
	prefetch.Line(unsafe.Pointer(e))
	prefetch.Line(unsafe.Add(unsafe.Pointer(e), 2*EntrySize-1))
}

// Memory is the size of the segment in bytes.
func (s *Segment) Memory() int64 {
	entries := int64(len(s.pages))*pageSize + int64(cap(s.pages))*8 + int64(len(s.few))*EntrySize
	return entries + s.origins.memory() + int64(cap(s.table))*4 + int64(cap(s.ghosts))*2 + int64(cap(s.removals.list))*removalSize
}

// Find returns the hash's entry and position, or nil.
func (s *Segment) Find(h attune.KeyHash) (*Entry, uint32) {
	for i := range s.table.candidates(h[1]) { // unlike s.candidates, this is inlined
		if e := s.At(i); e.hash == h {
			return e, i
		}
	}
	if s.rehashing != nil {
		for i := range s.Candidates(h[1]) {
			if e := s.At(i); e.hash == h {
				return e, i
			}
		}
	}
	return nil, 0
}

// grow makes room for more entries.
func (s *Segment) grow() {
	few := s.few
	if s.n < maxFew {
		s.few = make([]Entry, len(few)+maxFew/3)
		copy(s.few, few)
		return
	}
	next := new(page)
	copy(next.entries[:], few)
	s.pages, s.few = append(s.pages, next), nil
	s.renewBounds(len(s.pages))
}

// insert adds an entry for a hash that has none. It may move the other entries in memory.
func (s *Segment) insert(h attune.KeyHash) *Entry {
	if int(s.n) == len(s.pages)*PageLen+len(s.few) {
		s.grow()
	}
	if s.rehashing != nil || s.table.full(s.n) {
		s.rehash()
	}
	s.table.add(h[1], s.n)
	e := s.At(s.n)
	*e = Entry{hash: h}
	s.n++
	return e
}

// remove removes the entry at position i.
func (s *Segment) remove(i uint32) {
	if n := int(i / PageLen); n < len(s.pages) {
		prefetch.Line(unsafe.Pointer(&s.pages[n].bounds))
	}
	s.beforeRemove(i)
	s.dropOrigin(s.At(i))
	last := s.n - 1
	if s.rehashing != nil { // only the new table can change
		s.table.add(s.hashAt(i), i)
		s.table.add(s.hashAt(last), last)
	}
	s.table.remove(i, s.hashAt)
	if i != last {
		s.table.move(s.hashAt(last), last, i)
		moved := s.At(i)
		*moved = *s.At(last)
		s.lowerBounds(i)
		if moved.hasOrigin() {
			s.origins.at(moved.flagsOrOrigin).owner = i
		}
	}
	s.n--
	if s.rehashing != nil || s.table.sparse(s.n) {
		s.rehash()
	}
	if s.ghosts.oversized(int(s.n)) {
		s.ghosts = nil
	}
	// A quarter of a page of slack keeps a size that goes up and down from allocating.
	if p := len(s.pages) - 1; p*PageLen >= int(s.n)+PageLen/4 {
		s.pages[p] = nil
		s.pages = s.pages[:p]
	}
}

func (s *Segment) hashAt(i uint32) uint64 { return s.At(i).hash[1] }
