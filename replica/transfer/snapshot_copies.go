package transfer

import (
	"slices"
	"unsafe"

	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/replica/index"
)

// The reader of an IndexSnapshot may be a slow peer or disk, while clients change the whole index. So beyond the
// budget, a goroutine moves the copies of changed entries to the temporary file. No write waits for that file.

type flatPage [index.PageLen]index.FlatEntry

const (
	flatPageBytes = int64(unsafe.Sizeof(flatPage{}))
	// A chunk of the temporary file has this many pages. Fewer would leave most of a block of that file empty, and more would
	// not fit into a block of the snapshot.
	leastSpilledPages = 3
	mostSpilledPages  = blockLen / index.PageLen
)

// entryCopies are the entries of one segment that have changed since an IndexSnapshot was taken.
type entryCopies struct {
	pages   []*flatPage // growing a single slice would copy megabytes while a client waits
	n       int         // entries in pages
	spilled []*spill.Chunk
	reading bool // pop was called, so nothing is spilled any more
}

// preserve copies an entry of s, which is locked.
func (c *IndexSnapshot) preserve(s *index.Segment, e *index.Entry) {
	copies, account := &c.copies[e.Hash()[0]>>56], &c.t.budget.Index
	if copies.n == len(copies.pages)*index.PageLen {
		copies.pages = append(copies.pages, new(flatPage))
		account.Add(flatPageBytes)
		if account.Free() < 0 && copies.spillable() > 0 && !c.spilling.Swap(true) {
			go c.spill()
		}
	}
	copies.pages[copies.n/index.PageLen][copies.n%index.PageLen] = s.Flatten(e)
	copies.n++
}

// pop returns nil if no entry is in memory, and then releases the pages.
func (cs *entryCopies) pop(account *budget.Account) *index.FlatEntry {
	cs.reading = true
	if cs.n == 0 {
		cs.dropPages(len(cs.pages), account)
		return nil
	}
	cs.n--
	return &cs.pages[cs.n/index.PageLen][cs.n%index.PageLen]
}

// dropPages releases the oldest pages.
func (cs *entryCopies) dropPages(pages int, account *budget.Account) {
	cs.pages = slices.Delete(cs.pages, 0, pages)
	cs.n = max(cs.n-pages*index.PageLen, 0)
	account.Add(-int64(pages) * flatPageBytes)
}

func (cs *entryCopies) free(account *budget.Account) {
	cs.dropPages(len(cs.pages), account)
	for _, chunk := range cs.spilled {
		chunk.Free()
	}
}

// spillable returns how many pages the next chunk would have.
func (cs *entryCopies) spillable() int {
	if full := cs.n / index.PageLen; full >= leastSpilledPages && !cs.reading {
		return min(full, mostSpilledPages)
	}
	return 0
}

// spill moves the copies of all segments to the temporary file, until they fit the budget or no more can be moved.
func (c *IndexSnapshot) spill() {
	defer c.spilling.Store(false)
	for moved := true; moved && c.t.budget.Index.Free() < 0; {
		moved = false
		for i := 0; i < index.Segments && c.t.budget.Spill.Usable(); i++ {
			if c.spillChunk(i) {
				moved = true
			}
		}
	}
}

// spillChunk moves the oldest copies of segment i, and reports whether it did.
func (c *IndexSnapshot) spillChunk(i int) bool {
	s, copies := c.t.index.SegmentAt(i), &c.copies[i]
	s.Lock()
	pages := slices.Clone(copies.pages[:copies.spillable()]) // full pages do not change
	s.Unlock()
	encoded := make([]byte, len(pages)*index.PageLen*index.FlatLen)
	for n := range len(pages) * index.PageLen {
		pages[n/index.PageLen][n%index.PageLen].Encode((*[index.FlatLen]byte)(encoded[n*index.FlatLen:]))
	}
	chunk := c.t.budget.Spill.Put(encoded)
	if chunk == nil {
		return false
	}
	s.Lock()
	needed := !copies.reading && !c.closed.Load()
	if needed {
		copies.spilled = append(copies.spilled, chunk)
		copies.dropPages(len(pages), &c.t.budget.Index)
	}
	s.Unlock()
	if !needed {
		chunk.Free()
	}
	return needed
}

// spilledBlock is like block for the entries in the temporary file. It is called once block has no more.
func (c *IndexSnapshot) spilledBlock(i int, b []byte) (int, error) {
	chunk, err := c.takeSpilled(i)
	if chunk == nil {
		return 0, err
	}
	defer chunk.Free()
	encoded, err := chunk.Read()
	n := copy(b[4:], encoded) / index.FlatLen
	le.PutUint32(b, uint32(n))
	return n, err
}

// takeSpilled returns a chunk of segment i, which the caller frees, or nil if there is none.
func (c *IndexSnapshot) takeSpilled(i int) (*spill.Chunk, error) {
	s, copies := c.t.index.SegmentAt(i), &c.copies[i]
	s.Lock()
	defer s.Unlock()
	if c.closed.Load() {
		return nil, ErrSnapshotDone
	}
	if len(copies.spilled) == 0 {
		return nil, nil
	}
	chunk := copies.spilled[0]
	copies.spilled = copies.spilled[1:]
	return chunk, nil
}
