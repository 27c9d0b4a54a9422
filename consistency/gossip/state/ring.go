package state

import (
	"math"
	"sync"

	"github.com/attunekv/attune/consistency/gossip/wire"
)

const (
	// chunkSize is the ring's unit of allocation, in bytes. Each shard has two chunks that are partly empty.
	chunkSize = 32 << 10
	// ringOwn is the size from which an update has its own allocation in the ring.
	ringOwn = chunkSize / 8
)

// spareChunks pools the released chunks of all rings. A ring grows and shrinks by many chunks at a time.
var spareChunks = sync.Pool{New: func() any { return new([chunkSize]byte) }}

// Ring keeps the newest updates of all origins, in the order in which they took effect here, to
// send them to peers, also repeatedly. Its size is bounded; a peer that needs older ones must
// reconcile.
type Ring struct {
	Limit int // bytes
	// Updates from position Needed on are kept even above Limit, until the ring holds Most bytes.
	Needed uint64
	Most   int

	bytes   int
	first   uint64  // position of entries[head]
	entries []place // free of pointers, so that the garbage collector need not scan some 100,000 entries
	head    int
	// keep is the position from which no update is dropped, whatever the limit: the journal lacks these updates.
	keep uint64
	// dropped is, for each origin, the newest seq that is no longer in the ring.
	dropped map[uint64]uint64

	chunks  []chunk
	chunk0  uint32 // number of chunks[0]
	fill    uint32 // number of the chunk that is being filled
	filling bool   // whether fill is valid
}

// place is the location of an update's data in the chunks.
type place struct {
	origin, seq uint64
	chunk       uint32 // the number of the chunk
	from, n     uint32
}

// chunk is a block of memory that holds either one large update or many small ones.
type chunk struct {
	data   []byte // nil once released
	live   int    // how many of its updates are still in the ring
	shared bool   // it holds many updates, and was taken from spareChunks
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

// Holds estimates how many updates fit into the ring.
func (r *Ring) Holds() uint64 {
	if n := len(r.entries) - r.head; n > 0 {
		return uint64(r.Limit) / uint64(r.bytes/n)
	}
	return uint64(r.Limit) / uint64(cost(100)) // the ring is empty: assume 100 bytes of data each
}

// cost returns how many bytes an update with n bytes of data counts against the limits.
func cost(n int) int { return n + 40 }

// add appends u. Data of ringOwn bytes or more is not copied, and must not be modified afterwards.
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

// store places the data of u in a chunk, and returns its location.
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
