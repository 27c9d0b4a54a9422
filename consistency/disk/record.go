package disk

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
)

// Types of records.
const (
	typeIdentity byte = iota + 1
	TypeHead          // the first record of a segment
	TypeBatch         // a batch of Raft entries or gossip updates
	TypeOwn           // a record in a segment whose meaning the engine defines
	typeStateHead
	typeChunk
	typeEnd
	typeClock
)

const (
	// HeadLen is the length of a record's head.
	HeadLen = 13
	// MaxRecord limits a record, in bytes: about as much as its head can express. A causal controller writes a whole
	// reconciliation as one record.
	MaxRecord = min(math.MaxUint32, math.MaxInt) &^ 0xffff
	// LongRecord is the size in bytes above which a record is not read into memory for a [Streamer].
	LongRecord = 4 << 20
	// readAhead is the size of the buffer for reading files, in bytes.
	readAhead = 256 << 10
)

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// seedOf seeds the checksums of record heads in one file, so that records of another
// file, or an earlier one of that name, are invalid.
func seedOf(nonce uint64, kind byte, number uint64) uint32 {
	b := le.AppendUint64(nil, nonce)
	b = append(b, kind)
	return crc32.Checksum(le.AppendUint64(b, number), castagnoli)
}

// check returns the second checksum of a record's head at offset at.
func check(head []byte, seed uint32, at int64) uint32 {
	init := seed ^ uint32(at) ^ uint32(at>>32)*0x9e3779b1
	return crc32.Update(init, castagnoli, head[:9])
}

// seal fills in the head of a record. rec consists of HeadLen bytes reserved for the head, and then the payload.
func seal(rec []byte, typ byte, seed uint32, at int64) {
	recordHead{typ, len(rec) - HeadLen, crc32.Checksum(rec[HeadLen:], castagnoli)}.put(rec, seed, at)
}

// recordHead describes the payload of a record.
type recordHead struct {
	typ  byte
	size int
	sum  uint32
}

// put encodes the head of a record at offset at.
func (h recordHead) put(b []byte, seed uint32, at int64) {
	le.PutUint32(b, uint32(h.size))
	le.PutUint32(b[4:], h.sum)
	b[8] = h.typ
	le.PutUint32(b[9:], check(b, seed, at))
}

// ErrBad reports a corrupt record. It is never an I/O error.
var ErrBad = errors.New("bad record")

// badRecord is an ErrBad with its offset.
type badRecord struct {
	at    int64
	short bool // the file ends within the record
}

func (e *badRecord) Error() string { return fmt.Sprintf("bad record at offset %d", e.at) }
func (e *badRecord) Unwrap() error { return ErrBad }

// records reads the records of a file of size bytes.
type records struct {
	r     *bufio.Reader
	size  int64
	at    int64 // offset of the next record
	seed  uint32
	limit int // maximum length of a payload
	head  [HeadLen]byte
	buf   []byte
	bad   *badRecord
	// skipsLong makes next return nil for a payload above LongRecord, which it has verified.
	skipsLong bool
}

func newRecords(r io.ReaderAt, size int64, seed uint32, limit int) *records {
	buffer := int(min(size, readAhead))
	return &records{r: bufio.NewReaderSize(io.NewSectionReader(r, 0, size), buffer), size: size, seed: seed, limit: limit}
}

// next returns a record's payload, valid until the next call. Errors: [io.EOF] at the end; a
// [badRecord] at corrupt data, also from all later calls; I/O errors.
func (r *records) next() (typ byte, payload []byte, err error) {
	left := r.size - r.at
	switch {
	case r.bad != nil:
		return 0, nil, r.bad
	case left == 0:
		return 0, nil, io.EOF
	case left < HeadLen:
		return 0, nil, r.stop(true)
	}
	if _, err := io.ReadFull(r.r, r.head[:]); err != nil {
		return 0, nil, noEOF(err)
	}
	n := int64(le.Uint32(r.head[:]))
	if n == 0 || n > int64(r.limit) || le.Uint32(r.head[9:]) != check(r.head[:], r.seed, r.at) {
		return 0, nil, r.stop(false)
	}
	if n > left-HeadLen {
		return 0, nil, r.stop(true)
	}
	payload, sum, err := r.readPayload(n)
	if err != nil {
		return 0, nil, noEOF(err)
	}
	if sum != le.Uint32(r.head[4:]) {
		return 0, nil, r.stop(false)
	}
	r.at += HeadLen + n
	return r.head[8], payload, nil
}

// readPayload reads n bytes, and returns them and their checksum.
func (r *records) readPayload(n int64) (payload []byte, sum uint32, err error) {
	if r.skipsLong && n > LongRecord {
		hash := crc32.New(castagnoli)
		_, err = io.CopyN(hash, r.r, n)
		return nil, hash.Sum32(), err
	}
	if int64(cap(r.buf)) < n {
		r.buf = make([]byte, n)
	}
	r.buf = r.buf[:n]
	_, err = io.ReadFull(r.r, r.buf)
	return r.buf, crc32.Checksum(r.buf, castagnoli), err
}

// stop ends the reading at a bad record, because the offset of the next record is unknown.
func (r *records) stop(short bool) error {
	r.bad = &badRecord{r.at, short}
	return r.bad
}

// noEOF turns io.EOF into io.ErrUnexpectedEOF, for reads of bytes that the file should have.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// seek continues at an offset where a record begins.
func (r *records) seek(file io.ReaderAt, at int64) {
	r.r.Reset(io.NewSectionReader(file, at, r.size-at))
	r.at, r.bad = at, nil
}

// headFrom returns the offset of the first record at or after from, or size if there is none. A
// valid header is enough to prove that a record was written.
func headFrom(r io.ReaderAt, from, size int64, seed uint32) (int64, error) {
	b := make([]byte, max(0, min(size-from, readAhead)))
	for from+HeadLen <= size {
		n := int(min(int64(len(b)), size-from))
		if _, err := r.ReadAt(b[:n], from); err != nil {
			return size, noEOF(err)
		}
		for i := 0; i+HeadLen <= n; i++ {
			if size := le.Uint32(b[i:]); size == 0 || size > MaxRecord {
				continue
			}
			if le.Uint32(b[i+9:]) == check(b[i:], seed, from+int64(i)) {
				return from + int64(i), nil
			}
		}
		from += int64(n - HeadLen + 1)
	}
	return size, nil
}
