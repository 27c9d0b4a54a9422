package transfer

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// sumWriter and sumReader keep a running checksum.
type sumWriter struct {
	w   io.Writer
	n   int64
	crc uint32
	buf [4]byte // a field for the same reason as sumReader.sum
}

func (s *sumWriter) write(b []byte) error {
	s.crc = crc32.Update(s.crc, castagnoli, b)
	n, err := s.w.Write(b)
	s.n += int64(n)
	return err
}

// sum writes the checksum. It is not included in the next checksum, because the CRC of any data followed by its own
// CRC is a constant.
func (s *sumWriter) sum() error {
	le.PutUint32(s.buf[:], s.crc)
	n, err := s.w.Write(s.buf[:])
	s.n += int64(n)
	return err
}

type sumReader struct {
	r       io.Reader
	crc     uint32
	own     bool    // each checksum is included in the next: see recordFormatOwn
	trusted bool    // earlier data may be missing; the rest was verified already
	sum     [4]byte // a field, as a local array would escape to the heap
}

// read fills b. It reports the end of the stream as [io.ErrUnexpectedEOF].
func (s *sumReader) read(b []byte) error {
	if _, err := io.ReadFull(s.r, b); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return err
	}
	s.crc = crc32.Update(s.crc, castagnoli, b)
	return nil
}

// check reads a checksum and compares it with the checksum of everything read before.
func (s *sumReader) check() error {
	want := s.crc
	if err := s.read(s.sum[:]); err != nil {
		return err
	}
	if !s.own {
		s.crc = want
	}
	if got := le.Uint32(s.sum[:]); got != want && !s.trusted {
		return fmt.Errorf("%w: checksum %08x, want %08x", index.ErrCorrupt, got, want)
	}
	return nil
}

// The format of exported records, in little endian:
//
//	1   recordFormat
//	    records: 1 key length, 1 to maxKey; 8 stored; 4 value length;
//	             key; value; 4 CRC-32C of everything before but checksums
//	1   0: the end
//	8   count of all records
//	4   CRC-32C of everything before but checksums
//
// Every record has a checksum because it is stored before the next is read. As the checksum covers all earlier
// records, a record that is lost, repeated or out of order is noticed at the next one. The hash is not sent: it is
// computed from the text, so it cannot be wrong.
//
// States on disk may have format 1, whose checksums also cover the earlier checksums. In effect, such a checksum
// covers only its own record.
const (
	recordFormat    = 2
	recordFormatOwn = 1
	recordBuffer    = 64 << 10
	recordHead      = 1 + 8 + 4 // bytes of a record before its key
)

// recordWriter writes the format of exported records.
type recordWriter struct {
	buffer *bufio.Writer
	out    sumWriter
	n      uint64 // records written
	head   []byte // reused
}

func newRecordWriter(w io.Writer) *recordWriter {
	buffer := bufio.NewWriterSize(w, recordBuffer)
	rw := &recordWriter{buffer: buffer, out: sumWriter{w: buffer}}
	_ = rw.out.write([]byte{recordFormat}) // buffer keeps an error for the next write
	return rw
}

func (w *recordWriter) write(text []byte, stored attune.Version, value []byte) error {
	w.head = append(w.head[:0], uint8(len(text)))
	w.head = le.AppendUint64(w.head, uint64(stored))
	w.head = le.AppendUint32(w.head, uint32(len(value)))
	w.head = append(w.head, text...)
	w.n++
	return cmp.Or(w.out.write(w.head), w.out.write(value), w.out.sum())
}

// end marks the stream as complete.
func (w *recordWriter) end() error {
	return cmp.Or(w.out.write(le.AppendUint64([]byte{0}, w.n)), w.out.sum(), w.buffer.Flush())
}

// recordReader reads the format of exported records. Call begin; then, for each record, head and either value or
// skip; then end.
type recordReader struct {
	sumReader
	n   uint64                // records read
	buf [kvadapter.Large]byte // for a head, or what is skipped
}

func newRecordReader(rd io.Reader) *recordReader {
	return &recordReader{r: bufio.NewReaderSize(rd, recordBuffer)}
}

func (r *recordReader) begin() error {
	if err := r.read(r.buf[:1]); err != nil {
		return err
	}
	if r.buf[0] != recordFormat && r.buf[0] != recordFormatOwn {
		return fmt.Errorf("%w: format %d, this version knows %d", index.ErrCorrupt, r.buf[0], recordFormat)
	}
	r.own = r.buf[0] == recordFormatOwn
	return nil
}

// head reads a record up to its value. The text is valid until the next call, and nil after the last
// record.
func (r *recordReader) head() (text []byte, stored attune.Version, size int, err error) {
	if err := r.read(r.buf[:1]); err != nil || r.buf[0] == 0 {
		return nil, 0, 0, err
	}
	if r.buf[0] > index.MaxKey {
		return nil, 0, 0, fmt.Errorf("%w: key of %d bytes", index.ErrCorrupt, r.buf[0])
	}
	if err := r.read(r.buf[1 : recordHead+int(r.buf[0])]); err != nil {
		return nil, 0, 0, err
	}
	text, stored, size = parseRecordHead(r.buf[:])
	if text == nil {
		return nil, 0, 0, fmt.Errorf("%w: value of more than %d bytes", index.ErrCorrupt, index.MaxValue)
	}
	r.n++
	return text, stored, size, nil
}

// parseRecordHead parses the beginning of a record. text is nil if b does not begin with a valid one.
func parseRecordHead(b []byte) (text []byte, stored attune.Version, size int) {
	if len(b) < recordHead {
		return nil, 0, 0
	}
	textLen, version, valueLen := int(b[0]), le.Uint64(b[1:]), le.Uint32(b[1+8:])
	hasText := textLen > 0 && textLen <= index.MaxKey && len(b) >= recordHead+textLen
	if !hasText || valueLen > index.MaxValue {
		return nil, 0, 0
	}
	return b[recordHead:][:textLen], attune.Version(version), int(valueLen)
}

// value reads a record's value into b, which must have the value's size, and verifies the checksum.
func (r *recordReader) value(b []byte) error {
	if err := r.read(b); err != nil {
		return err
	}
	return r.check()
}

// skip reads a value of that size, and keeps nothing.
func (r *recordReader) skip(size int) error {
	for ; size > len(r.buf); size -= len(r.buf) {
		if err := r.read(r.buf[:]); err != nil {
			return err
		}
	}
	return r.value(r.buf[:size])
}

func (r *recordReader) end() error {
	if err := r.read(r.buf[:8]); err != nil {
		return err
	}
	if want := le.Uint64(r.buf[:]); r.n != want {
		return fmt.Errorf("%w: %d records, want %d", index.ErrCorrupt, r.n, want)
	}
	return r.check()
}
