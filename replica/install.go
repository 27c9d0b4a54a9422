package replica

import (
	"fmt"
	"io"

	"github.com/attunekv/attune"
)

// The format of an index snapshot, in little endian:
//
//	1   indexFormat
//	8   floor
//	    blocks: 4 count, 1 to blockLen; that many entries
//	4   0: the end
//	8   count of all entries
//	4   CRC-32C of everything before
//
//	entry: 16 hash  8 version  8 stored  8 cas  8 meta  4 flags  4 size  4 used
//
// Each block has its own count, so that a reader allocates for data it has read, never for a claimed length.
// The entries are in the order of their segments, but only [Prepared.makeRoom] depends on that.
const (
	indexFormat = 1
	entryLen    = 60
	blockLen    = 1024 // encoded under one hold of a segment's lock: ten microseconds' work

	// The limits that Decide and the protocols enforce.
	maxKey   = 250
	maxValue = 128 << 20
)

// flatEntry is an entry in the form that a snapshot stores.
type flatEntry struct {
	hash              attune.KeyHash
	version, stored   attune.Version
	cas, meta         uint64
	flags, size, used uint32
}

func (s *segment) flatten(e *entry) flatEntry {
	o := s.originOf(e)
	meta := e.meta &^ metaFetched
	if !e.isTombstone() {
		meta &^= metaBare // freeing is not replicated
	}
	return flatEntry{e.hash, e.version, o.stored, o.cas, meta, o.flags, uint32(e.size()), e.used}
}

// insertFlat adds the entry of a hash that has none.
func (s *segment) insertFlat(flat *flatEntry) *entry {
	e := s.insert(flat.hash)
	e.version, e.meta, e.sized, e.used = flat.version, flat.meta, flat.size, flat.used
	if e.bare() {
		e.flagsOrOrigin = flat.flags
	} else {
		s.setOrigin(e, origin{stored: flat.stored, cas: flat.cas, flags: flat.flags})
	}
	if isRule(&attune.Item{Stored: flat.stored, CAS: flat.cas, Flags: flat.flags}) {
		e.makeRule()
	}
	return e
}

// usedAt is the time of the last use.
func (e *flatEntry) usedAt() uint64 { return (&entry{meta: e.meta, used: e.used}).usedAt() }

// replicated returns e without the time of its last use.
func (e flatEntry) replicated() flatEntry {
	e.meta &^= usedMask << usedShift
	e.used = 0
	return e
}

func (e *flatEntry) encode(b *[entryLen]byte) {
	le.PutUint64(b[0:], e.hash[0])
	le.PutUint64(b[8:], e.hash[1])
	le.PutUint64(b[16:], uint64(e.version))
	le.PutUint64(b[24:], uint64(e.stored))
	le.PutUint64(b[32:], e.cas)
	le.PutUint64(b[40:], e.meta)
	le.PutUint32(b[48:], e.flags)
	le.PutUint32(b[52:], e.size)
	le.PutUint32(b[56:], e.used)
}

// decode parses and validates an entry. It accepts tombstones only if tombs is set.
func (e *flatEntry) decode(b *[entryLen]byte, tombs bool) error {
	*e = flatEntry{
		hash:    attune.KeyHash{le.Uint64(b[0:]), le.Uint64(b[8:])},
		version: attune.Version(le.Uint64(b[16:])),
		stored:  attune.Version(le.Uint64(b[24:])),
		cas:     le.Uint64(b[32:]),
		meta:    le.Uint64(b[40:]),
		flags:   le.Uint32(b[48:]),
		size:    le.Uint32(b[52:]),
		used:    le.Uint32(b[56:]),
	}
	if tombs && e.meta&metaBare != 0 {
		empty := flatEntry{
			hash: e.hash, version: Mark(e.version).Version(), meta: e.meta&(usedMask<<usedShift) | metaBare,
			flags: min(e.flags, evicted), used: e.used,
		}
		if *e != empty {
			return fmt.Errorf("%w: a tombstone that is not empty", ErrCorrupt)
		}
		if e.version == 0 {
			return fmt.Errorf("%w: a tombstone without a version", ErrCorrupt)
		}
		return nil
	}
	switch keyLen := e.meta >> keyShift & 0xff; {
	case e.version == 0:
		return fmt.Errorf("%w: an entry without a version", ErrCorrupt)
	case e.meta&metaState&^(metaStale|metaLeased) != 0:
		return fmt.Errorf("%w: entry of unknown state %#x", ErrCorrupt, e.meta&metaState)
	case keyLen > maxKey || e.size > maxValue:
		return fmt.Errorf("%w: entry with a key of %d and a value of %d bytes", ErrCorrupt, keyLen, e.size)
	}
	return nil
}

// Install replaces the whole index, and the floor, by what [IndexSnapshot.WriteTo] wrote, and reads nothing beyond
// it. Readers see the replacement atomically, after the whole snapshot was read and verified; until then, and if
// Install fails, the index stays as it is. But see [Replica.Prepare] for the bytes of a full replica.
//
// The new index must be newer than every change applied here, as a log's snapshot is. Bytes stay in the backend and
// its queue, and are served if the new index names their version; pending calls of AwaitStored are not affected. A
// [kvadapter.Memory] frees all other bytes, as nothing else would ever remove them. An open IndexSnapshot is not
// affected.
//
// Errors: [ErrCorrupt], rd's; [io.ErrUnexpectedEOF] if the stream ends early.
func (r *Replica) Install(rd io.Reader) error {
	in, err := r.Prepare(rd)
	if err == nil {
		r.Swap(in)
	}
	return err
}

// read fills in from a snapshot.
func (in *Prepared) read(rd io.Reader) error {
	src := &sumReader{r: rd}
	if err := in.own.readFloor(src); err != nil {
		return err
	}
	b := make([]byte, blockLen*entryLen)
	for {
		n, err := in.readBlock(src, b)
		if err != nil {
			return err
		}
		if n == 0 {
			break
		}
	}
	if err := src.read(b[:8]); err != nil {
		return err
	}
	if n := le.Uint64(b); n != in.entries {
		return fmt.Errorf("%w: %d entries, want %d", ErrCorrupt, in.entries, n)
	}
	return src.check()
}

func (x *index) readFloor(src *sumReader) error {
	var b [9]byte
	if err := src.read(b[:]); err != nil {
		return err
	}
	if b[0] != indexFormat {
		return fmt.Errorf("%w: format %d, this version knows %d", ErrCorrupt, b[0], indexFormat)
	}
	x.floor.Store(le.Uint64(b[1:]))
	return nil
}

// readBlock reads a block into b, and adds its n entries: 0 at the end.
func (in *Prepared) readBlock(src *sumReader, b []byte) (n uint32, err error) {
	if err := src.read(b[:4]); err != nil {
		return 0, err
	}
	n = le.Uint32(b)
	if n > blockLen {
		return 0, fmt.Errorf("%w: block of %d entries, at most %d are allowed", ErrCorrupt, n, blockLen)
	}
	if err := src.read(b[:n*entryLen]); err != nil {
		return 0, err
	}
	in.replica.received.Add(int64(n))
	now := in.replica.now()
	for i := range n {
		var flat flatEntry
		if err := flat.decode((*[entryLen]byte)(b[i*entryLen:]), in.own.tombs); err != nil {
			return 0, err
		}
		if err := in.add(&flat, now); err != nil {
			return 0, err
		}
	}
	return n, nil
}
