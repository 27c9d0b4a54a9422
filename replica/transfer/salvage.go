package transfer

import (
	"bufio"
	"context"
	"errors"
	"io"

	"github.com/attunekv/attune/replica/index"
)

// Torn reads a saved state that has gaps. Read reports the end before each gap; Next continues after the gap, and
// returns false at the end.
type Torn interface {
	io.Reader
	Next() bool
}

// InstallSalvaged is [Transfer.Install] for the intact parts of an index, and [Transfer.Import] for what
// follows it, if the backend is memory in this process. Errors: those of reading,
// [io.ErrUnexpectedEOF] if the beginning is missing.
//
// The replica must be empty.
//
// A gap is usually followed by the start of an index block or of a value record. In a state of an earlier release
// that start may be anywhere, so it is searched for. A misidentified entry does no harm, as no client has a key
// with its hash; and bytes count only if an entry names them.
func (t *Transfer) InstallSalvaged(ctx context.Context, rd Torn) error {
	gaps := torn{rd, bufio.NewReaderSize(rd, 2*(4+blockLen*index.FlatLen))}
	prepared := t.prepared()
	defer prepared.Close()
	in, src := &prepared.own, &sumReader{r: gaps.buf}
	if err := readFloor(in, src); err != nil {
		return err
	}
	b := make([]byte, blockLen*index.FlatLen)
	for more, damaged := true, false; more; {
		n, err := prepared.readBlock(src, b)
		more = n > 0
		// After damage, a count of 0 need not be the end of the index.
		damaged = damaged || isDamage(err)
		falseEnd := damaged && n == 0 && err == nil && !valuesFollow(in, gaps.buf)
		if isDamage(err) || falseEnd {
			_, err = gaps.seek(2*(4+len(b)), func(b []byte) bool {
				more = blockAt(in, b)
				return more || recordAt(in, b)
			})
		}
		if err != nil {
			return err
		}
	}
	t.Swap(prepared)
	im := importer{t: t, ctx: ctx, src: newRecordReader(gaps.buf), keep: t.values.Reload}
	im.src.trusted = true
	for {
		more, err := gaps.seek(recordHead+index.MaxKey, func(b []byte) bool { return recordAt(t.index, b) })
		for more && err == nil {
			more, err = im.record()
		}
		if !isDamage(err) {
			return errors.Join(err, im.flush())
		}
	}
}

// valuesFollow reports whether buf is positioned just after the 0 that ends an index: the entry count and the
// checksum are next, and then a value record, or nothing.
func valuesFollow(x *index.Index, buf *bufio.Reader) bool {
	const rest = 8 + 4
	b, _ := buf.Peek(rest + recordHead + index.MaxKey)
	return len(b) == rest || (len(b) > rest && recordAt(x, b[rest:]))
}

// isDamage reports whether err comes from a gap, or from misidentified data.
func isDamage(err error) bool {
	return errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, index.ErrCorrupt)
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
func blockAt(x *index.Index, b []byte) bool {
	for blocks := 0; ; blocks++ {
		if len(b) < 4 || le.Uint32(b) == 0 {
			return blocks > 0
		}
		n := int(le.Uint32(b))
		if n > blockLen {
			return false
		}
		if len(b) < 4+n*index.FlatLen {
			return blocks > 0
		}
		for i := range n {
			var e index.FlatEntry
			err := e.Decode((*[index.FlatLen]byte)(b[4+i*index.FlatLen:]), x.KeepsTombstones())
			if err != nil || e.Hash[0]>>56 != uint64(b[4+7]) || e.Stored > e.Version {
				return false
			}
			if old, _ := x.Segment(e.Hash).Find(e.Hash); old != nil {
				return false
			}
		}
		b = b[4+n*index.FlatLen:]
	}
}

// recordAt reports whether b begins with a record of bytes that an entry names.
func recordAt(x *index.Index, b []byte) bool {
	text, stored, size := parseRecordHead(b)
	if text == nil {
		return false
	}
	h := x.Hash(text)
	s := x.Segment(h)
	s.Lock()
	defer s.Unlock()
	e, _ := s.Find(h)
	return e != nil && !e.Bare() && s.StoredOf(e) == stored && e.Size() == size
}
