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
// Nothing depends on how the index is divided.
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
// Install fails, nothing changes.
//
// The new index must be newer than every change applied here, as a log's snapshot is. Bytes stay in the backend and
// its queue, and are served if the new index names their version; pending calls of AwaitStored are not affected. A
// [kvadapter.Memory] frees all other bytes, as nothing else would ever remove them. An open IndexSnapshot is not
// affected.
//
// Both indexes are in memory for a while. Errors: [ErrCorrupt], rd's; [io.ErrUnexpectedEOF] if the stream ends
// early.
func (r *Replica) Install(rd io.Reader) error {
	in, err := r.Prepare(rd)
	if err == nil {
		r.Swap(in)
	}
	return err
}

// Prepared is an index that was read and not installed yet; after Swap, the previous one.
type Prepared struct{ index index }

// Prepare is the slow part of Install, and changes nothing.
func (r *Replica) Prepare(rd io.Reader) (*Prepared, error) {
	in := r.prepared()
	if err := in.index.read(rd, r.now); err != nil {
		return nil, fmt.Errorf("index of a snapshot: %w", err)
	}
	return in, nil
}

func (r *Replica) prepared() *Prepared {
	in := new(Prepared)
	in.index.init(r.seed, r.gen, r.tombs)
	return in
}

// read fills an empty index from a snapshot. No entry counts as used after now.
func (x *index) read(rd io.Reader, now func() uint64) error {
	src := &sumReader{r: rd}
	if err := x.readFloor(src); err != nil {
		return err
	}
	b := make([]byte, blockLen*entryLen)
	for {
		n, err := x.readBlock(src, b, now())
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
	if have, n := uint64(x.items.Load()+x.bare.Load()), le.Uint64(b); n != have {
		return fmt.Errorf("%w: %d entries, want %d", ErrCorrupt, have, n)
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
func (x *index) readBlock(src *sumReader, b []byte, now uint64) (n uint32, err error) {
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
	for i := range n {
		if err := x.add((*[entryLen]byte)(b[i*entryLen:]), now); err != nil {
			return 0, err
		}
	}
	return n, nil
}

func (x *index) add(b *[entryLen]byte, now uint64) error {
	var flat flatEntry
	if err := flat.decode(b, x.tombs); err != nil {
		return err
	}
	s := x.segment(flat.hash)
	if old, _ := s.find(flat.hash); old != nil {
		return fmt.Errorf("%w: two entries of hash %x", ErrCorrupt, flat.hash)
	}
	e := s.insertFlat(&flat)
	// If a peer's clock is ahead, its items would always be evicted last.
	e.use(min(e.usedAt(), now))
	if isRule(&attune.Item{Stored: flat.stored, CAS: flat.cas, Flags: flat.flags}) {
		e.makeRule()
		x.rules.put(e, flat.flags)
	}
	x.count(s, e, 1)
	return nil
}

// Swap completes Install, and may be called only once for each Prepared. It is quick except for a
// [kvadapter.Memory] that has many records.
func (r *Replica) Swap(in *Prepared) {
	r.swapping.Lock()
	defer r.swapping.Unlock()
	r.lockAll()
	if sv := r.save.Load(); sv != nil {
		sv.fail(ErrSaveReplaced) // the new index takes over the records
	}
	r.swap(&in.index)
	r.unlockAll()
	for i := range r.segs {
		r.inheritAll(&r.segs[i], &in.index.segs[i])
	}
	r.compactAll()
	r.watchers.lose()
	r.cleaner.indexReplaced()
	r.use.nearlyFull.Store(false) // the new entries have no use counts: request them from peers again
	r.checkFull()
}

// swap moves the entries of in to x, and the former entries of x to in. The caller has locked all segments.
func (x *index) swap(in *index) {
	for i := range x.segs {
		s, t := &x.segs[i], &in.segs[i]
		for _, v := range s.views {
			v.of = t
		}
		s.views, s.former = nil, t
		s.table, t.table = t.table, s.table
		s.pages, t.pages = t.pages, s.pages
		s.origins, t.origins = t.origins, s.origins
		s.n, t.n = t.n, s.n
		former := s.bytes
		x.countBytes(s, t.bytes-former)
		t.bytes = former
		x.account(s)
	}
	x.rules.replace(&in.rules.ruleSet, in.Floor())
	x.floor.Store(in.floor.Load())
	x.items.Store(in.items.Load())
	x.bare.Store(in.bare.Load())
	x.expiring.Store(in.expiring.Load())
	x.soonest.Store(in.soonest.Load())
}
