package embedded

import (
	"encoding/binary"
	"math/bits"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// maxMoves is the number of moved chunks after which Compact begins no further page. A move takes
// about 300 ns.
const maxMoves = 512

// drainer empties sparse pages, so that their memory can serve other sizes or return to the heap.
type drainer struct {
	mu    sync.Mutex   // held by the one call that drains
	found []resident   // guarded by mu: the live chunks of the page being drained
	moved atomic.Int64 // total number of chunks moved
}

// resident is a chunk in use on a page that is being drained.
type resident struct {
	h   Handle
	key attune.KeyHash
}

// Compact implements Records.
func (a *arena) Compact() (more bool) {
	if overflow := a.nextOverflow(); overflow != nil && overflow.Compact() {
		return true
	}
	if a.slack() <= 0 || !a.drain.mu.TryLock() {
		return false
	}
	defer a.drain.mu.Unlock()
	a.dropSpare()
	for moves := 0; a.slack() > 0; moves += len(a.drain.found) {
		if moves >= maxMoves {
			return true
		}
		c, ok := a.sparsest()
		if !ok {
			break
		}
		if n, ok := a.claim(c); !ok || !a.empty(c, n) {
			break
		}
	}
	return false
}

// sparsest returns the class with the largest share of free chunks, among those with at least a page's worth of
// free chunks.
func (p *pool) sparsest() (best uint8, ok bool) {
	var most float64
	for c := range p.classes {
		cl := &p.classes[c]
		free, per := cl.free.Load(), int64(cl.perPage)
		if free < per {
			continue
		}
		if share := float64(free) / float64(cl.pages.Load()*per); share > most {
			best, most, ok = uint8(c), share, true
		}
	}
	return best, ok
}

// claim takes the sparsest page of a class out of use and lists its live chunks.
func (a *arena) claim(c uint8) (n uint32, ok bool) {
	cl := &a.classes[c]
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if cl.free.Load() < int64(cl.perPage) {
		return 0, false
	}
	n = cl.bands[bits.TrailingZeros16(cl.nonEmpty)]
	pg := a.page(n)
	cl.unlink(&a.pool, pg)
	pg.draining = true
	cl.addFree(&a.pool, int64(pg.live)-int64(cl.perPage))
	a.drain.found = a.drain.found[:0]
	for slot := range int(pg.carved) {
		if b := pg.buf[slot*cl.size:]; b[offKind] != kindFree {
			a.drain.found = append(a.drain.found, resident{Handle(n<<slotBits | uint32(slot)), a.keyHash(b)})
		}
	}
	return n, true
}

// empty moves the chunks that claim found, and reports whether the page could be freed.
func (a *arena) empty(c uint8, n uint32) bool {
	var r resident
	move := func(h *Handle, _ base.Stamp) { a.move(c, r.h, h) }
	for _, r = range a.drain.found {
		a.index.WithHandle(r.key, move)
	}
	cl := &a.classes[c]
	cl.mu.Lock()
	defer cl.mu.Unlock()
	pg := a.page(n)
	if pg.live == 0 {
		a.freePage(cl, n)
		return true
	}
	// No handle was left, or the index is being replaced and has not freed its old records yet. The page is used
	// again. Its free list is rebuilt, because it lacks the chunks that were freed during the drain.
	pg.draining = false
	pg.firstFree = 0
	for slot := range int(pg.carved) {
		if b := pg.buf[slot*cl.size:]; b[offKind] == kindFree {
			binary.LittleEndian.PutUint16(b[offName:], pg.firstFree)
			pg.firstFree = uint16(slot) + 1
		}
	}
	if free := int64(cl.perPage) - int64(pg.live); free > 0 {
		cl.addFree(&a.pool, free)
		cl.link(&a.pool, n, pg)
	}
	return false
}

// move moves a chunk of the record *h, unless the chunk was freed after claim listed it.
func (a *arena) move(c uint8, chunk Handle, h *Handle) {
	inOtherArena := (*h >= FirstOverflowHandle) != (chunk >= FirstOverflowHandle)
	switch {
	case *h == 0 || inOtherArena:
	case *h == chunk:
		_, size, _ := fields(a.chunk(chunk))
		*h = a.relocate(c, chunk)
		if size == base.Large {
			a.swapLarge(*h, a.swapLarge(chunk, nil))
		}
	default:
		for link := firstLink(a.chunk(*h)); link != nil && linked(link) != 0; link = a.chunk(linked(link))[offLink:] {
			if linked(link) == chunk {
				setLink(link, a.relocate(c, chunk))
				return
			}
		}
	}
}

// relocate replaces a chunk by a copy, and returns the handle of the copy. If no handle is left, it returns h.
func (a *arena) relocate(c uint8, h Handle) Handle {
	from := a.chunk(h)
	to := a.alloc(c, from[offKind], name(from))
	if to == 0 {
		return h
	}
	rest := offName + len(name(from))
	copy(a.chunk(to)[rest:], from[rest:])
	a.release(h)
	a.drain.moved.Add(1)
	return to
}
