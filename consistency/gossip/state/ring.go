package state

import (
	"math"
	"sync"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

const (
	// chunkSize is the ring's unit of allocation, in bytes. Each shard has four chunks that are partly empty.
	chunkSize = 32 << 10
	// ringOwn is the size from which an update has its own allocation in the ring.
	ringOwn = chunkSize / 8
	// pagePlaces is how many places are allocated at a time. A ring may have millions, and to move them within one slice
	// would stop all writes for a tenth of a second.
	pagePlaces = 256
	// A ring keeps 1/spareShare of its limit although all peers have these updates, for one that is just joining.
	spareShare = 16
	// A call of DropAcknowledged drops at most 1/dropShare of the updates. If a busy ring followed each acknowledgement,
	// the heap would swing, and the runtime would return pages to the system only to fault them in again.
	dropShare = 32
	// maxDrops bounds the work of DropAcknowledged, in updates.
	maxDrops = 32 << 10
)

// The released chunks and pages of all rings. A ring grows and shrinks by many at a time.
var (
	spareChunks = sync.Pool{New: func() any { return new([chunkSize]byte) }}
	sparePages  = sync.Pool{New: func() any { return new([pagePlaces]place) }}
)

// Ring keeps the newest updates of all origins, in the order in which they took effect here, to
// send them to peers, also repeatedly. Its size is bounded; a peer that needs older ones must
// reconcile.
type Ring struct {
	Limit int // bytes
	// Updates from position Needed on are kept even above Limit, until the ring holds Most bytes.
	Needed uint64
	Most   int
	// OnlyOwnNeeded means that Needed does not apply to the updates of other origins. These arrive at a pace that no
	// window here bounds, and would otherwise push out the updates that a peer has not been sent.
	OnlyOwnNeeded bool

	self        uint64 // the origin of own updates
	others      int    // the part of bytes that is the data of other origins
	firstOther  uint64 // no update of another origin before this position has its data
	bytes       int
	first, next uint64 // see First and Next
	// pages has the places from first to next. They are free of pointers, so that the garbage collector need not scan them.
	pages []*[pagePlaces]place
	// keep is the position from which no update is dropped, whatever the limit: the journal lacks these updates.
	keep uint64
	// added counts the bytes of all updates so far, and saved the bytes of those before keep.
	added, saved int64
	// dropped is, for each origin, the newest seq that is no longer in the ring.
	dropped map[uint64]uint64
	// began has the version of the first update of each origin, if that has passed through the ring.
	began map[uint64]attune.Version

	chunks []chunk
	chunk0 uint32 // number of chunks[0]
	// Own updates and others have separate chunks, so that dropping the others frees memory.
	ownFill, otherFill fill
}

// fill names the chunk that is being filled, if there is one.
type fill struct {
	chunk uint32
	valid bool
}

// place is the location of an update's data in the chunks.
type place struct {
	origin, seq uint64
	chunk       uint32 // the number of the chunk
	from, n     uint32
	gone        bool // the data was dropped before its turn
}

// chunk is a block of memory that holds either one large update or many small ones.
type chunk struct {
	data   []byte // nil once released
	value  []byte // the [wire.Update.Value] of its only update, or nil
	live   int    // how many of its updates are still in the ring
	shared bool   // it holds many updates, and was taken from spareChunks
}

func newRing(self uint64, limit int) Ring {
	return Ring{self: self, Limit: limit, keep: math.MaxUint64, dropped: make(map[uint64]uint64), began: make(map[uint64]attune.Version)}
}

// First is the position of the oldest update.
func (r *Ring) First() uint64 { return r.first }

// Dropped is the newest seq of an origin that is not in the ring any more, or never was.
func (r *Ring) Dropped(origin uint64) uint64 { return r.dropped[origin] }

// Next is the position after the newest update.
func (r *Ring) Next() uint64 { return r.next }

// At is the update at a position between First and Next. Its data is valid until the ring changes, and nil if the
// update was dropped before its turn.
func (r *Ring) At(pos uint64) wire.Update {
	e := r.place(pos)
	if e.gone {
		return wire.Update{Origin: e.origin, Seq: e.seq}
	}
	c := r.chunk(e.chunk)
	return wire.Update{Origin: e.origin, Seq: e.seq, Data: c.data[e.from : e.from+e.n : e.from+e.n], Value: c.value}
}

func (r *Ring) place(pos uint64) *place {
	return &r.pages[pos/pagePlaces-r.first/pagePlaces][pos%pagePlaces]
}

// Find returns the position of an origin's oldest update from seq on, or Next if there is none. It searches backwards,
// as peers usually lack only recent updates.
func (r *Ring) Find(origin, seq uint64) uint64 {
	found := r.next
	for pos := r.next; pos > r.first; pos-- {
		e := r.place(pos - 1)
		if e.origin != origin {
			continue
		}
		if e.seq >= seq {
			found = pos - 1
		}
		if e.seq <= seq {
			break
		}
	}
	return found
}

// Holds estimates how many updates fit into the ring.
func (r *Ring) Holds() uint64 {
	if n := r.next - r.first; n > 0 {
		return uint64(r.Limit) / (uint64(r.bytes) / n)
	}
	return uint64(r.Limit) / uint64(cost(100)) // the ring is empty: assume 100 bytes of data each
}

// cost returns how many bytes an update with n bytes of data counts against the limits. Its place takes 32 bytes, and
// its entry in a map of held updates up to twice as much.
func cost(n int) int { return n + 64 }

// add appends u. An update of ringOwn bytes or more is not copied, and must not be modified afterwards.
func (r *Ring) add(u wire.Update) {
	if r.next%pagePlaces == 0 {
		r.pages = append(r.pages, sparePages.Get().(*[pagePlaces]place))
	}
	if u.Seq == 1 {
		r.began[u.Origin], _ = versionOfWrite(u)
	}
	*r.place(r.next) = r.store(u)
	r.next++
	r.bytes += cost(u.Size())
	r.added += int64(cost(u.Size()))
	if u.Origin != r.self {
		r.others += u.Size()
	}
	r.trim()
}

// trim drops the updates that exceed the limits. The newest stays for as long as it is needed, whatever its size.
func (r *Ring) trim() {
	for r.bytes > r.Limit && r.first < min(r.keep, r.Next()) {
		needed := r.first >= r.Needed
		if needed && r.dropOther() {
			continue
		}
		if needed && (r.neededBytes() <= r.Most || r.first == r.Next()-1) {
			return
		}
		r.Drop()
	}
}

// DropAcknowledged drops some of the oldest updates for which no peer will ask. allHave returns the newest such seq of an
// origin.
func (r *Ring) DropAcknowledged(allHave func(origin uint64) uint64) {
	var origin, seq uint64 // the last result of allHave
	most := min((r.next-r.first)/dropShare+1, maxDrops)
	for end := min(r.keep, r.next, r.first+most); r.first < end && r.bytes > r.Limit/spareShare; r.Drop() {
		e := r.place(r.first)
		if e.origin != origin {
			origin, seq = e.origin, allHave(e.origin)
		}
		if e.seq > seq {
			return
		}
	}
}

// neededBytes returns the bytes that count against Most. The updates of other origins that dropOther has to leave must
// not push out own ones.
func (r *Ring) neededBytes() int {
	if r.OnlyOwnNeeded {
		return r.bytes - r.others
	}
	return r.bytes
}

// dropOther drops the oldest update of another origin before its turn, if those exceed Limit or the ring exceeds Most.
// It reports whether it did.
func (r *Ring) dropOther() bool {
	if !r.OnlyOwnNeeded || (r.others <= r.Limit && r.bytes <= r.Most) {
		return false
	}
	for r.firstOther = max(r.firstOther, r.first); r.firstOther < min(r.keep, r.Next()-1); r.firstOther++ {
		if e := r.place(r.firstOther); e.origin != r.self && !e.gone {
			r.dropData(e)
			return true
		}
	}
	return false
}

// store places the data of u in a chunk, and returns its location.
func (r *Ring) store(u wire.Update) place {
	at := place{origin: u.Origin, seq: u.Seq, n: uint32(len(u.Data))}
	if u.Size() >= ringOwn {
		at.chunk = r.push(chunk{data: u.Data, value: u.Value, live: 1})
		return at
	}
	f := r.fillOf(u.Origin)
	if !f.valid || chunkSize-len(r.chunk(f.chunk).data) < len(u.Data) {
		*f = fill{chunk: r.push(chunk{data: spareChunks.Get().(*[chunkSize]byte)[:0], shared: true}), valid: true}
	}
	c := r.chunk(f.chunk)
	at.chunk, at.from = f.chunk, uint32(len(c.data))
	c.data = append(c.data, u.Data...)
	c.live++
	return at
}

func (r *Ring) fillOf(origin uint64) *fill {
	if origin == r.self {
		return &r.ownFill
	}
	return &r.otherFill
}

// push adds a chunk and returns its number.
func (r *Ring) push(c chunk) uint32 {
	r.chunks = append(r.chunks, c)
	return r.chunk0 + uint32(len(r.chunks)-1)
}

func (r *Ring) chunk(number uint32) *chunk { return &r.chunks[number-r.chunk0] }

// dropData drops the data of an update, and frees its chunk if that is empty then.
func (r *Ring) dropData(e *place) {
	e.gone = true
	c := r.chunk(e.chunk)
	size := int(e.n) + len(c.value)
	r.bytes -= size
	if e.origin != r.self {
		r.others -= size
	}
	r.dropped[e.origin] = max(r.dropped[e.origin], e.seq)
	c.live--
	if c.live > 0 {
		return
	}
	if f := r.fillOf(e.origin); f.chunk == e.chunk {
		f.valid = false
	}
	if c.shared {
		spareChunks.Put((*[chunkSize]byte)(c.data[:chunkSize]))
	}
	*c = chunk{}
	for ; len(r.chunks) > 0 && r.chunks[0].data == nil; r.chunk0++ {
		r.chunks = r.chunks[1:]
	}
}

// Drop drops the oldest update.
func (r *Ring) Drop() {
	if e := r.place(r.first); !e.gone {
		r.dropData(e)
	}
	r.bytes -= cost(0)
	r.first++
	if r.first%pagePlaces == 0 {
		sparePages.Put(r.pages[0])
		r.pages[0] = nil
		r.pages = r.pages[1:]
	}
}
