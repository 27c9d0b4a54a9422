package sketch

import (
	"unsafe"

	"github.com/attunekv/attune/internal/resource/prefetch"
)

// Live maintains the first cells of a set that changes continually, such as the states of a replica's keys. An item
// is a key and the mark of its state, which is not 0.
//
// Cell 0 is always up to date. Updating the others dominates the cost of a change, and
// is deferred until they are read or another key needs the slot. So a frequently
// overwritten key pays for its first and last state only.
//
// A Live is not safe for concurrent use.
type Live struct {
	secret   Secret
	cells    []Cell
	deferred []deferred // slots, indexed by the low bits of a key
	most     int        // the maximum number of slots
}

// deferred is a pending update: the cells above 0 still hold the key with the mark was, instead of the mark is.
type deferred struct {
	key, was, is uint64
	sum          uint64 // checksum of Item{key, is}
}

// There are about as many slots as keys, within these bounds, which amount to 2 KiB and 512 KiB.
const (
	leastDeferred = 1 << 6
	mostDeferred  = 1 << 14
	deferredBytes = 32
)

// NewLive returns cells 0 to cells-1 of the empty set. It panics unless 1 <= cells <= [MaxCells].
func NewLive(secret Secret, cells int) *Live {
	l := &Live{secret: secret, cells: New(secret, 0, cells).cells, deferred: make([]deferred, leastDeferred), most: mostDeferred}
	_ = l.cells[0]
	return l
}

// Limit bounds the bytes of the deferred updates, to no less than 2 KiB. The cells do not depend on it.
func (l *Live) Limit(bytes int) {
	l.most = mostDeferred
	for l.most > leastDeferred && l.most*deferredBytes > bytes {
		l.most /= 2
	}
	if len(l.deferred) > l.most {
		l.resize(l.most)
	}
}

// resize applies the deferred updates and sets the number of slots, which must be a power of two.
func (l *Live) resize(places int) {
	l.Cells()
	l.deferred = make([]deferred, places)
}

// Replace removes Item{key, was} and inserts Item{key, is}; a mark of 0 means no item. As with [Sketch.Insert], a
// wrong old mark makes the cells undecodable.
func (l *Live) Replace(key, was, is uint64) {
	d := l.place(key)
	if d.key != key || d.is != was {
		if n := len(l.deferred); n < l.most && l.cells[0].Count > int64(n) {
			l.resize(2 * n)
			d = l.place(key)
		}
		l.applyDeferred(d)
		*d = deferred{key: key, was: was, is: was, sum: l.secret.sum(Item{key, was})}
	}
	if was != 0 {
		l.cells[0].add(Item{key, was}, d.sum, -1)
	}
	d.is = is
	if is != 0 {
		d.sum = l.secret.sum(Item{key, is})
		l.cells[0].add(Item{key, is}, d.sum, 1)
	}
}

// Prefetch loads the memory that a Replace of key needs first into the CPU cache.
func (l *Live) Prefetch(key uint64) { prefetch.Line(unsafe.Pointer(l.place(key))) }

// Total returns cell 0, at no cost. Sets with equal totals are equal.
func (l *Live) Total() Cell { return l.cells[0] }

// Cells applies the deferred updates and returns all cells, as [Sketch.Cells] does.
func (l *Live) Cells() []Cell {
	for i := range l.deferred {
		l.applyDeferred(&l.deferred[i])
	}
	return l.cells
}

func (l *Live) place(key uint64) *deferred {
	return &l.deferred[key&uint64(len(l.deferred)-1)]
}

func (l *Live) applyDeferred(d *deferred) {
	if d.was == d.is {
		return
	}
	if d.was != 0 {
		l.spread(Item{d.key, d.was}, l.secret.sum(Item{d.key, d.was}), -1)
	}
	if d.is != 0 {
		l.spread(Item{d.key, d.is}, d.sum, 1)
	}
	d.was = d.is
}

// spread adds n to all cells of an item but cell 0.
func (l *Live) spread(it Item, sum uint64, n int64) {
	for w := start(sum).next(); w.at < uint64(len(l.cells)); w = w.next() {
		l.cells[w.at].add(it, sum, n)
	}
}
