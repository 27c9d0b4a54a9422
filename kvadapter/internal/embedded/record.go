package embedded

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/prefetch"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// A record is a chunk with the key and as much of the value as fits. The rest of the value follows in further
// chunks, called parts; all but the last part have the largest chunk size. A Large value is stored outside the
// chunks, in arena.larges. The layouts, with sizes in bytes:
//
//	record: 1 key length, key,         2 value length, [4 first part], value
//	part:   1 kindPart,   16 key hash, 4 next part, value
const (
	headLen = 1 + 2
	linkLen = 4
	offLink = offName + 16
	offPart = offLink + linkLen
	partLen = maxChunk - offPart
)

// arena implements Records. It neither evicts nor expires records.
//
// Locks are taken in this order: drainer, index, class, pool.
type arena struct {
	index Index
	pool
	larges map[Handle][]byte // guarded by pool.mu
	drain  drainer

	overflow atomic.Pointer[overflowArenas] // nil until this arena was full
	turn     atomic.Uint32                  // of nextOverflow
}

// newArena returns an arena with the page numbers of the leaves first to end-1.
func newArena(index Index, t *totals, first, end int) *arena {
	a := &arena{index: index, totals: t, first: first, end: end, larges: make(map[Handle][]byte)}
	a.pool.init()
	return a
}

// fields splits the chunk of a record. size is the length of the value, capped at Large.
func fields(b []byte) (text []byte, size int, body []byte) {
	end := offName + int(b[offKind])
	text, b = b[offName:end], b[end:]
	return text, int(binary.LittleEndian.Uint16(b)), b[2:]
}

// firstLink returns the bytes of a record that begin with the handle of its first part, or nil if it has no parts.
func firstLink(b []byte) []byte {
	if _, size, body := fields(b); len(body) < size && size < base.Large {
		return body
	}
	return nil
}

// linked and setLink read and write the handle at the beginning of link.
func linked(link []byte) Handle     { return Handle(binary.LittleEndian.Uint32(link)) }
func setLink(link []byte, h Handle) { binary.LittleEndian.PutUint32(link, uint32(h)) }

// shape describes the chunks that a record occupies. Records of one shape overwrite each other in place.
type shape struct {
	large bool
	head  uint8 // class of the record's own chunk
	last  uint8 // class of the last part
	parts uint8
}

func (p *pool) shape(key, value int) shape {
	n := headLen + key
	switch {
	case value >= base.Large:
		return shape{large: true, head: p.classFor(n)}
	case n+value <= maxChunk:
		return shape{head: p.classFor(n + value)}
	}
	rest := value - (maxChunk - n - linkLen)
	parts := (rest + partLen - 1) / partLen
	return shape{head: p.classFor(maxChunk), last: p.classFor(offPart + rest - (parts-1)*partLen), parts: uint8(parts)}
}

// Head implements Records.
func (a *arena) Head(h Handle) ([]byte, int) {
	text, size, _ := fields(a.chunk(h))
	if size == base.Large {
		size = len(a.Read(h, nil))
	}
	return text, size
}

// Read implements Records. It allocates only if buf is too short.
func (a *arena) Read(h Handle, buf []byte) []byte {
	_, size, body := fields(a.chunk(h))
	switch {
	case size <= len(body):
		buf = append(buf[:0], body[:size]...)
		if buf == nil {
			buf = []byte{} // nil would mean "no value"
		}
	case size == base.Large:
		a.mu.Lock()
		buf = a.larges[h]
		a.mu.Unlock()
	default:
		buf = append(slices.Grow(buf[:0], size), body[linkLen:]...)
		for len(buf) < size {
			body = a.chunk(linked(body))[offLink:]
			buf = append(buf, body[linkLen:min(len(body), linkLen+size-len(buf))]...)
		}
	}
	return buf
}

// Write implements Records.
func (a *arena) Write(h *Handle, key attune.Key, rec base.Record) error {
	n := len(key.Text)
	if n < 1 || n > base.MaxKey {
		return fmt.Errorf("%w: key of %d bytes, not 1 to %d", base.ErrTooLarge, n, base.MaxKey)
	}
	sp := a.shape(n, len(rec.Value))
	old := a.arenaOf(key.Hash, *h)
	if *h == 0 || !old.fits(*h, key.Text, sp) {
		fresh := a.allocRecord(sp, key)
		if fresh == 0 {
			fresh = a.overflowOf(key.Hash).allocRecord(sp, key)
		}
		if fresh == 0 {
			return fmt.Errorf("%w: all memory that it can address is in use", base.ErrFull)
		}
		if *h != 0 {
			old.Free(*h)
		}
		*h = fresh
	}
	a.arenaOf(key.Hash, *h).setValue(*h, sp, rec.Value)
	return nil
}

// setValue writes a value into a record of the right shape.
func (a *arena) setValue(h Handle, sp shape, value []byte) {
	b := a.chunk(h)
	b = b[offName+int(b[offKind]):]
	binary.LittleEndian.PutUint16(b, uint16(min(len(value), base.Large)))
	switch body := b[2:]; {
	case sp.large:
		a.swapLarge(h, value)
	case sp.parts == 0:
		copy(body, value)
	default:
		for at := copy(body[linkLen:], value); at < len(value); {
			body = a.chunk(linked(body))[offLink:]
			at += copy(body[linkLen:], value[at:])
		}
	}
}

// fits reports whether a record has this key and shape.
func (a *arena) fits(h Handle, key []byte, sp shape) bool {
	text, size, _ := fields(a.chunk(h))
	return bytes.Equal(text, key) && a.shape(len(text), size) == sp
}

// allocRecord allocates and links the chunks of a record. It returns 0 if no handle is left.
func (a *arena) allocRecord(sp shape, key attune.Key) Handle {
	var hash [16]byte
	binary.LittleEndian.PutUint64(hash[:], key.Hash[0])
	binary.LittleEndian.PutUint64(hash[8:], key.Hash[1])
	var next Handle
	for left, class := sp.parts, sp.last; left > 0; left, class = left-1, sp.head {
		part := a.alloc(class, kindPart, hash[:])
		if part == 0 {
			a.freeParts(next)
			return 0
		}
		setLink(a.chunk(part)[offLink:], next)
		next = part
	}
	h := a.alloc(sp.head, uint8(len(key.Text)), key.Text)
	if h == 0 {
		a.freeParts(next)
		return 0
	}
	if next != 0 {
		setLink(a.chunk(h)[headLen+len(key.Text):], next)
	}
	a.records.Add(1)
	return h
}

// name returns the bytes by which the key of a chunk is known: its text, or for a part its hash.
func name(b []byte) []byte {
	if b[offKind] == kindPart {
		return b[offName:offLink]
	}
	return b[offName:][:b[offKind]]
}

// keyHash returns the hash of the key that a chunk belongs to.
func (a *arena) keyHash(b []byte) attune.KeyHash {
	if b[offKind] == kindPart {
		return attune.KeyHash{binary.LittleEndian.Uint64(name(b)), binary.LittleEndian.Uint64(name(b)[8:])}
	}
	return a.index.Hash(name(b))
}

// Free implements Records.
func (a *arena) Free(h Handle) {
	if _, size, body := fields(a.chunk(h)); size == base.Large {
		a.swapLarge(h, nil)
	} else if size > len(body) {
		a.freeParts(linked(body))
	}
	a.release(h)
	a.records.Add(-1)
}

func (a *arena) freeParts(part Handle) {
	for part != 0 {
		next := linked(a.chunk(part)[offLink:])
		a.release(part)
		part = next
	}
}

// swapLarge sets the Large value of a record, nil for none, and returns the previous one.
func (a *arena) swapLarge(h Handle, value []byte) []byte {
	a.mu.Lock()
	defer a.mu.Unlock()
	old := a.larges[h]
	if value == nil {
		delete(a.larges, h)
	} else {
		a.larges[h] = value
	}
	delta := largeCost(value) - largeCost(old)
	a.used.Add(delta)
	a.taken.Add(delta)
	return old
}

// largeCost is the memory of a Large value: pages of the heap, of 8 KiB each, and the reference.
func largeCost(value []byte) int64 {
	if value == nil {
		return 0
	}
	return int64(cap(value)+8191)&^8191 + 320
}

// Prefetch implements Records.
func (a *arena) Prefetch(h Handle) {
	const line = 64
	b := a.chunk(h)
	b = b[:min(len(b), 4*line)]
	for at := 0; at < len(b); at += line {
		prefetch.Line(unsafe.Pointer(&b[at]))
	}
	prefetch.Line(unsafe.Pointer(&b[len(b)-1])) // chunks are not aligned
}

// Used implements Records.
func (a *arena) Used() int64 { return a.used.Load() }

// Unused implements Records.
func (a *arena) Unused() int64 { return a.taken.Load() - a.used.Load() }
