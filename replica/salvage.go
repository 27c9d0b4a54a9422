package replica

import (
	"bufio"
	"context"
	"errors"
	"io"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// Torn reads a saved state that has gaps. Read reports the end before each gap; Next continues after the gap, and
// returns false at the end.
type Torn interface {
	io.Reader
	Next() bool
}

// InstallSalvaged is [Replica.Install] for the intact parts of an index, and [Replica.Import] for what
// follows it, if the backend is memory in this process. Errors: those of reading,
// [io.ErrUnexpectedEOF] if the beginning is missing.
//
// The replica must be empty.
//
// A gap is usually followed by the start of an index block or of a value record. In a state of an earlier release
// that start may be anywhere, so it is searched for. A misidentified entry does no harm, as no client has a key
// with its hash; and bytes count only if an entry names them.
func (r *Replica) InstallSalvaged(ctx context.Context, rd Torn) error {
	t := torn{rd, bufio.NewReaderSize(rd, 2*(4+blockLen*entryLen))}
	prepared := r.prepared()
	defer prepared.Close()
	in, src := &prepared.own, &sumReader{r: t.buf}
	if err := in.readFloor(src); err != nil {
		return err
	}
	b := make([]byte, blockLen*entryLen)
	for more, damaged := true, false; more; {
		n, err := prepared.readBlock(src, b)
		more = n > 0
		// After damage, a count of 0 need not be the end of the index.
		damaged = damaged || missing(err)
		falseEnd := damaged && n == 0 && err == nil && !in.valuesFollow(t.buf)
		if missing(err) || falseEnd {
			_, err = t.seek(2*(4+len(b)), func(b []byte) bool {
				more = in.blockAt(b)
				return more || in.recordAt(b)
			})
		}
		if err != nil {
			return err
		}
	}
	r.Swap(prepared)
	if r.memory == nil {
		return nil
	}
	im := importer{r: r, ctx: ctx, src: newRecordReader(t.buf)}
	im.src.trusted = true
	for {
		more, err := t.seek(recordHead+maxKey, func(b []byte) bool { return r.recordAt(b) })
		for more && err == nil {
			more, err = im.record()
		}
		if !missing(err) {
			return errors.Join(err, im.flush())
		}
	}
}

// valuesFollow reports whether buf is positioned just after the 0 that ends an index: the entry count and the
// checksum are next, and then a value record, or nothing.
func (x *index) valuesFollow(buf *bufio.Reader) bool {
	const rest = 8 + 4
	b, _ := buf.Peek(rest + recordHead + maxKey)
	return len(b) == rest || (len(b) > rest && x.recordAt(b[rest:]))
}

// RemoveLost removes items whose bytes are not here from the index, when no peer can have them.
// It is for a backend that is memory in this process, or Durable, before the replica is used.
// Errors: the backend's.
func (r *Replica) RemoveLost(ctx context.Context) (failed error) {
	buf := make([]byte, 0, kvadapter.Large)
	r.walkAll(func(s *segment, e *entry, i uint32) {
		if failed != nil || e.bare() || r.queue.Value(e.hash, s.storedOf(e)) != nil {
			return
		}
		_, has := r.textOf(e)
		if r.memory == nil {
			it := s.full(e)
			found, err := r.backend.Get(ctx, attune.Key{Hash: e.hash}, buf)
			has = err == nil && r.matchesItem(&it, &found)
			if !errors.Is(err, kvadapter.ErrNotFound) {
				failed = err
			}
		}
		if !has && failed == nil {
			r.remove(s, i)
		}
	})
	return failed
}

// missing reports whether err comes from a gap, or from misidentified data.
func missing(err error) bool {
	return errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, ErrCorrupt)
}

type torn struct {
	Torn
	buf *bufio.Reader
}

// seek skips to the first position where wanted accepts the next most bytes (fewer before a gap).
// It returns false at the end.
func (t *torn) seek(most int, wanted func([]byte) bool) (bool, error) {
	for {
		b, err := t.buf.Peek(most)
		if err != nil && err != io.EOF {
			return false, err
		}
		if len(b) == 0 {
			if !t.Next() {
				return false, nil
			}
			continue
		}
		if wanted(b) {
			return true, nil
		}
		_, _ = t.buf.Discard(1) // cannot fail: Peek has returned the byte
	}
}

// blockAt reports whether b begins with a block of the index, all of whose entries belong to one segment. Arbitrary
// bytes may look like a single entry, so the rest of b must look like blocks, too.
func (x *index) blockAt(b []byte) bool {
	for blocks := 0; ; blocks++ {
		if len(b) < 4 || le.Uint32(b) == 0 {
			return blocks > 0
		}
		n := int(le.Uint32(b))
		if n > blockLen {
			return false
		}
		if len(b) < 4+n*entryLen {
			return blocks > 0
		}
		for i := range n {
			var e flatEntry
			err := e.decode((*[entryLen]byte)(b[4+i*entryLen:]), x.tombs)
			if err != nil || e.hash[0]>>56 != uint64(b[4+7]) || e.stored > e.version {
				return false
			}
			if old, _ := x.segment(e.hash).find(e.hash); old != nil {
				return false
			}
		}
		b = b[4+n*entryLen:]
	}
}

// recordAt reports whether b begins with a record of bytes that an entry names.
func (x *index) recordAt(b []byte) bool {
	text, stored, size := parseRecordHead(b)
	if text == nil {
		return false
	}
	h := x.Hash(text)
	s := x.segment(h)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, _ := s.find(h)
	return e != nil && !e.bare() && s.storedOf(e) == stored && e.size() == size
}
