package state

import (
	"math"
	"sync"

	"github.com/attunekv/attune/consistency/gossip/wire"
)

const (
	// chunkSize is the ring's unit of allocation. Each shard has two that are partly empty.
	chunkSize = 32 << 10
	// ringOwn is the size from which an update has its own allocation in the ring.
	ringOwn = chunkSize / 8
)

// spareChunks has the released chunks of all rings. A ring grows and shrinks by many chunks at a time.
var spareChunks = sync.Pool{New: func() any { return new([chunkSize]byte) }}

// Ring keeps the newest updates of all origins, in the order in which they took effect here, to
// send them to peers, also repeatedly. Its size is bounded; a peer that needs older ones must
// reconcile.
type Ring struct {
	Limit int // bytes
	// The updates from position Needed on may exceed Limit, up to Most bytes in all.
	Needed uint64
	Most   int

	bytes   int
	first   uint64  // position of entries[head]
	entries []place // without pointers: there are 100,000, and the garbage collector would look at each
	head    int
	// keep is a position: from there on nothing is dropped, whatever the limit.
	keep uint64
	// dropped is the newest seq of each origin that is not kept any more.
	dropped map[uint64]uint64

	chunks  []chunk
	chunk0  uint32 // number of chunks[0]
	fill    uint32 // number of the one that is being filled,
	filling bool   // if there is one
}

// place is where an update is.
type place struct {
	origin, seq uint64
	chunk       uint32 // its number
	from, n     uint32
}

// chunk is memory of one update that is large, or of many.
type chunk struct {
	data   []byte // nil once released
	live   int    // updates in it that are kept
	shared bool   // of many, and the ring's own
}

func newRing(limit int) Ring {
	return Ring{Limit: limit, keep: math.MaxUint64, dropped: make(map[uint64]uint64)}
}

// First is the position of the oldest update.
func (r *Ring) First() uint64 { return r.first }

// Dropped is the newest seq of an origin that is not in the ring any more, or never was.
func (r *Ring) Dropped(origin uint64) uint64 { return r.dropped[origin] }

// Next is the position after the newest update.
func (r *Ring) Next() uint64 { return r.first + uint64(len(r.entries)-r.head) }

// At is the update at a position between First and Next. Its data is valid until the ring changes.
func (r *Ring) At(pos uint64) wire.Update {
	e := &r.entries[r.head+int(pos-r.first)]
	return wire.Update{Origin: e.origin, Seq: e.seq, Data: r.chunk(e.chunk).data[e.from : e.from+e.n : e.from+e.n]}
}

// Holds is about how many updates there is room for.
func (r *Ring) Holds() uint64 {
	if n := len(r.entries) - r.head; n > 0 {
		return uint64(r.Limit) / uint64(r.bytes/n)
	}
	return uint64(r.Limit) / uint64(cost(100)) // it has seen none: a guess
}

// cost is the bytes that an update with n bytes of data is counted for.
func cost(n int) int { return n + 40 }

// add appends u. Its data, from ringOwn bytes on, is not copied, and must not be modified.
func (r *Ring) add(u wire.Update) {
	r.entries = append(r.entries, r.store(u))
	r.bytes += cost(len(u.Data))
	r.trim()
}

// trim drops the updates that exceed the limits, but never the newest.
func (r *Ring) trim() {
	for r.bytes > r.Limit && len(r.entries)-r.head > 1 && r.first < r.keep {
		if r.first >= r.Needed && r.bytes <= r.Most {
			return
		}
		r.Drop()
	}
}

func (r *Ring) store(u wire.Update) place {
	if len(u.Data) >= ringOwn {
		return place{u.Origin, u.Seq, r.push(chunk{data: u.Data, live: 1}), 0, uint32(len(u.Data))}
	}
	if !r.filling || chunkSize-len(r.chunk(r.fill).data) < len(u.Data) {
		data := spareChunks.Get().(*[chunkSize]byte)[:0]
		full, was := r.fill, r.filling
		r.fill, r.filling = r.push(chunk{data: data, shared: true}), true
		if was {
			r.release(full)
		}
	}
	c := r.chunk(r.fill)
	from := len(c.data)
	c.data = append(c.data, u.Data...)
	c.live++
	return place{u.Origin, u.Seq, r.fill, uint32(from), uint32(len(u.Data))}
}

// push adds a chunk and returns its number.
func (r *Ring) push(c chunk) uint32 {
	r.chunks = append(r.chunks, c)
	return r.chunk0 + uint32(len(r.chunks)-1)
}

func (r *Ring) chunk(number uint32) *chunk { return &r.chunks[number-r.chunk0] }

// release frees an empty chunk, unless it is being filled.
func (r *Ring) release(number uint32) {
	c := r.chunk(number)
	if c.live > 0 || (r.filling && number == r.fill) {
		return
	}
	if c.shared {
		spareChunks.Put((*[chunkSize]byte)(c.data[:chunkSize]))
	}
	for c.data = nil; len(r.chunks) > 0 && r.chunks[0].data == nil; r.chunk0++ {
		r.chunks = r.chunks[1:]
	}
}

// Drop drops the oldest update.
func (r *Ring) Drop() {
	e := &r.entries[r.head]
	r.bytes -= cost(int(e.n))
	r.dropped[e.origin] = max(r.dropped[e.origin], e.seq)
	r.chunk(e.chunk).live--
	r.release(e.chunk)
	r.head++
	r.first++
	// Compact once half is dropped, so that the amortized cost is constant.
	if r.head > 1024 && r.head > len(r.entries)/2 {
		n := copy(r.entries, r.entries[r.head:])
		r.entries, r.head = r.entries[:n], 0
	}
}
