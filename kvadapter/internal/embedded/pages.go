package embedded

import (
	"encoding/binary"
	"math/bits"
	"sync"
	"sync/atomic"
)

const (
	// pageSize is small enough that one page left nearly empty in every class
	// stays inside the 2 MiB that Records.Used allows, and large enough that
	// the Go heap's overhead per page is under 1 %.
	pageSize = 40 << 10
	// pageCost is the size of a page plus its overhead in the heap (its span, its share of the mark
	// bits) and in the leaf.
	pageCost = pageSize + 320

	minChunk = 40
	maxChunk = 2048

	// A Handle names a chunk: its page's number, then its slot in the page. Page 0 is never used.
	// 32 bits reach 2^22 pages: 160 GiB of records shorter than Large.
	slotBits  = 10 // for pageSize/minChunk slots
	leafBits  = 10
	leafPages = 1 << leafBits
	topLeaves = 1 << (32 - slotBits - leafBits)

	numBands = 16
)

// Every chunk begins with its kind and the name of its key (the text or the hash), so that a page can be emptied:
// the drainer looks the key up in the index to find the handle. Kind and name are written under the lock of the
// class, and do not change until the chunk is freed.
const (
	offKind = 0 // key length, kindPart or kindFree
	offName = 1 // in a free chunk: slot+1 of the next one, 2 bytes

	kindFree = 0
	kindPart = 255 // continues the value of a record; longer than any key
)

// class is the chunks of one size. Sizes grow by 8 bytes to 192, then by at most
// an eighth.
type class struct {
	size    int
	perPage int
	cost    int64 // of one chunk, with its share of the page

	mu sync.Mutex
	// bands lists the pages that have a free chunk by occupancy, fullest last. New records go to the
	// fullest page, so that sparse pages become empty; compaction drains the sparsest.
	bands    [numBands]uint32 // guarded by mu: first page of each band, or 0 if the band is empty
	nonEmpty uint16           // guarded by mu: bit i is set if bands[i] has a page

	// free counts the free chunks of the pages in bands. Written under mu.
	free  atomic.Int64
	whole int64 // guarded by mu: free, in whole pages
	// pages counts the pages of the class. Written under mu.
	pages atomic.Int64
}

// page is pageSize bytes divided into chunks of one class. Free chunks form a list.
type page struct {
	// These do not change while a chunk of the page is in use, and are read without a lock.
	buf   *[pageSize]byte
	size  uint16 // of a chunk
	class uint8

	// Guarded by the class's mu.
	draining   bool   // being emptied: in no band, and not allocated from
	band       uint8  // valid if live < perPage and not draining
	live       uint16 // chunks in use
	carved     uint16 // chunks ever in use; the rest was never touched
	firstFree  uint16 // slot+1 of the first free chunk below carved
	prev, next uint32 // in the band
}

// leaf is a range of the page directory. It is allocated and freed with its pages, so that the
// directory shrinks when the backend does.
type leaf struct {
	pages [leafPages]page
	used  int                    // guarded by pool.mu
	free  [leafPages / 64]uint64 // guarded by pool.mu: bit set = number unused
}

// pool allocates the pages of all classes. All segments of the index share one pool, because each pool leaves a
// page partly empty in every class.
type pool struct {
	classes []class
	sizes   [maxChunk/8 + 1]uint8 // class by size in units of 8, rounded up

	top [topLeaves]atomic.Pointer[leaf]

	mu    sync.Mutex
	spare []*[pageSize]byte // guarded by mu: buffers of freed pages, kept for reuse
	first int               // guarded by mu: no leaf below this index has a free page number
	end   int               // its page numbers are those of the leaves below this index

	*totals
}

// totals are the counters that the pools of a backend share.
type totals struct {
	records atomic.Int64
	pages   atomic.Int64 // buffers held, spare ones included
	taken   atomic.Int64 // bytes allocated, with overhead; see embedded.Stats
	used    atomic.Int64 // the part of taken that live records use
	// surplus counts the spare pages, and those that draining could free: the whole pages in the free chunks of each class.
	surplus atomic.Int64
}

// maxSpare limits the pages kept for reuse. Further pages are left to the garbage collector, so
// that the rest of the process can use their memory. Every pool may keep leastSpare, even if it has to drain
// sparse pages for that: a class that is often empty would otherwise allocate a page for each record.
const leastSpare, maxSpare = 4, 16

func (p *pool) init() {
	for size := minChunk; ; {
		per := pageSize / size
		p.classes = append(p.classes, class{size: size, perPage: per, cost: int64((pageCost + per - 1) / per)})
		if size == maxChunk {
			break
		}
		if size < 192 {
			size += 8
			continue
		}
		// The size that divides a page without remainder, at most an eighth larger.
		up := size + size/8
		size = max(pageSize/((pageSize+up-1)/up)&^7, size+8)
	}
	c := 0
	for i := range p.sizes {
		if i*8 > p.classes[c].size {
			c++
		}
		p.sizes[i] = uint8(c)
	}
}

// classFor is the class of a chunk of n bytes, n at most maxChunk.
func (p *pool) classFor(n int) uint8 { return p.sizes[(n+7)/8] }

func (p *pool) page(n uint32) *page {
	return &p.top[n>>leafBits].Load().pages[n&(leafPages-1)]
}

// chunk returns the bytes of the chunk h.
func (p *pool) chunk(h Handle) []byte {
	pg := p.page(uint32(h >> slotBits))
	size := int(pg.size)
	off := int(h&(1<<slotBits-1)) * size
	if pg.buf == nil { // the compiler's own nil check would read the page: one more cache miss
		panic("kvadapter: a chunk without a page")
	}
	return pg.buf[off : off+size : off+size]
}

// alloc allocates a chunk of class c. It returns 0 when no handle is left.
func (p *pool) alloc(c, kind uint8, name []byte) Handle {
	cl := &p.classes[c]
	cl.mu.Lock()
	defer cl.mu.Unlock()
	var n uint32
	if cl.nonEmpty != 0 {
		n = cl.bands[bits.Len16(cl.nonEmpty)-1]
	} else {
		n = p.newPage(c)
		if n == 0 {
			return 0
		}
	}
	pg := p.page(n)
	var slot int
	if pg.firstFree != 0 {
		slot = int(pg.firstFree) - 1
		pg.firstFree = binary.LittleEndian.Uint16(pg.buf[slot*cl.size+offName:])
	} else {
		slot = int(pg.carved)
		pg.carved++
	}
	pg.live++
	cl.addFree(p, -1)
	cl.rank(p, n, pg)
	b := pg.buf[slot*cl.size:]
	copy(b[offName:], name)
	b[offKind] = kind
	p.used.Add(cl.cost)
	return Handle(n<<slotBits | uint32(slot))
}

// release frees a chunk.
func (p *pool) release(h Handle) {
	n, slot := uint32(h>>slotBits), int(h&(1<<slotBits-1))
	pg := p.page(n)
	cl := &p.classes[pg.class]
	cl.mu.Lock()
	defer cl.mu.Unlock()
	b := pg.buf[slot*cl.size:]
	b[offKind] = kindFree
	pg.live--
	p.used.Add(-cl.cost)
	if pg.draining {
		return // the drainer frees the page
	}
	binary.LittleEndian.PutUint16(b[offName:], pg.firstFree)
	pg.firstFree = uint16(slot) + 1
	cl.addFree(p, 1)
	if pg.live == 0 {
		cl.unlink(p, pg)
		cl.addFree(p, -int64(cl.perPage))
		p.freePage(cl, n)
		return
	}
	if int(pg.live) == cl.perPage-1 {
		cl.link(p, n, pg)
		return
	}
	cl.rank(p, n, pg)
}

// addFree counts n more free chunks; n may be negative. Callers hold mu.
func (cl *class) addFree(p *pool, n int64) {
	if whole := int64(uint32(cl.free.Add(n)) / uint32(cl.perPage)); whole != cl.whole {
		p.surplus.Add(whole - cl.whole)
		cl.whole = whole
	}
}

// bandOf returns the band for a page that has live chunks in use.
func (cl *class) bandOf(live uint16) uint8 { return uint8(int(live) * numBands / cl.perPage) }

// rank moves a linked page to the band for its occupancy, or unlinks it if it is full. Callers hold
// mu.
func (cl *class) rank(p *pool, n uint32, pg *page) {
	if int(pg.live) == cl.perPage {
		cl.unlink(p, pg)
	} else if pg.band != cl.bandOf(pg.live) {
		cl.unlink(p, pg)
		cl.link(p, n, pg)
	}
}

// link puts a page into the band for its occupancy. Callers hold mu.
func (cl *class) link(p *pool, n uint32, pg *page) {
	pg.band = cl.bandOf(pg.live)
	pg.prev, pg.next = 0, cl.bands[pg.band]
	if pg.next != 0 {
		p.page(pg.next).prev = n
	}
	cl.bands[pg.band] = n
	cl.nonEmpty |= 1 << pg.band
}

// unlink takes a page out of its band. Callers hold mu.
func (cl *class) unlink(p *pool, pg *page) {
	if pg.next != 0 {
		p.page(pg.next).prev = pg.prev
	}
	if pg.prev != 0 {
		p.page(pg.prev).next = pg.next
	} else {
		cl.bands[pg.band] = pg.next
		if pg.next == 0 {
			cl.nonEmpty &^= 1 << pg.band
		}
	}
}

// newPage makes an empty page of class c and links it. It returns the page number, or 0 if all numbers are in use.
// Callers hold the class's mu.
func (p *pool) newPage(c uint8) uint32 {
	p.mu.Lock()
	n := p.takeNumberLocked()
	var buf *[pageSize]byte
	if last := len(p.spare) - 1; n != 0 && last >= 0 {
		buf = p.spare[last]
		p.spare[last] = nil
		p.spare = p.spare[:last]
		p.surplus.Add(-1)
	}
	p.mu.Unlock()
	if n == 0 {
		return 0
	}
	if buf == nil {
		buf = new([pageSize]byte)
		p.pages.Add(1)
		p.taken.Add(pageCost)
	}
	cl := &p.classes[c]
	pg := p.page(n)
	*pg = page{buf: buf, size: uint16(cl.size), class: c}
	cl.link(p, n, pg)
	cl.addFree(p, int64(cl.perPage))
	cl.pages.Add(1)
	return n
}

// takeNumberLocked finds a page number not in use, the lowest leaf first, so
// that higher leaves can become empty.
func (p *pool) takeNumberLocked() uint32 {
	for ; p.first < p.end; p.first++ {
		lf := p.top[p.first].Load()
		if lf == nil {
			lf = new(leaf)
			for i := range lf.free {
				lf.free[i] = ^uint64(0)
			}
			if p.first == 0 {
				lf.free[0] &^= 1 // page 0 is reserved
			}
			p.top[p.first].Store(lf)
		}
		for i, word := range lf.free {
			if word != 0 {
				bit := bits.TrailingZeros64(word)
				lf.free[i] &^= 1 << bit
				lf.used++
				return uint32(p.first<<leafBits | i*64 + bit)
			}
		}
	}
	return 0
}

// freePage frees a page of cl that is in no band and has no chunk in use. Callers hold the class's mu.
func (p *pool) freePage(cl *class, n uint32) {
	cl.pages.Add(-1)
	p.mu.Lock()
	defer p.mu.Unlock()
	i := int(n >> leafBits)
	lf := p.top[i].Load()
	slot := n & (leafPages - 1)
	buf := lf.pages[slot].buf
	lf.pages[slot] = page{}
	lf.free[slot/64] |= 1 << (slot % 64)
	lf.used--
	if lf.used == 0 && i != 0 {
		p.top[i].Store(nil)
	}
	p.first = min(p.first, i)
	allowed := len(p.spare) < maxSpare && p.slack()+pageCost <= 0
	if allowed || len(p.spare) < leastSpare {
		p.spare = append(p.spare, buf)
		p.surplus.Add(1)
		return
	}
	p.pages.Add(-1)
	p.taken.Add(-pageCost)
}

// dropSpare gives the spare pages beyond leastSpare to the garbage collector.
func (p *pool) dropSpare() {
	p.mu.Lock()
	defer p.mu.Unlock()
	kept := min(len(p.spare), leastSpare)
	n := int64(len(p.spare) - kept)
	clear(p.spare[kept:])
	p.spare = p.spare[:kept]
	p.surplus.Add(-n)
	p.pages.Add(-n)
	p.taken.Add(-n * pageCost)
}

// slack returns by how many bytes the surplus pages exceed their allowance: a 64th of the live records, and leastSpare
// pages. The allowance is tight because each shard has a pool. Besides the surplus, less than a page is free in each
// class, so the whole is within the bound of Records.Used.
func (p *pool) slack() int64 { return (p.surplus.Load()-leastSpare)*pageCost - p.used.Load()/64 }
