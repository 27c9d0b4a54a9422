package disk

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"os"

	"go.uber.org/zap"
)

// plainHead is the length of a segment's first record, without the engine's header.
const plainHead = HeadLen + 16

// active is the segment that is appended to.
type active struct {
	number uint64
	size   int64
	files  *files
	file   *os.File
	seed   uint32
}

// newSegment creates segment n. Its first record ends with own, the engine's header.
func (f *files) newSegment(nonce, n uint64, own []byte) (*active, error) {
	file, err := f.create(segmentName(n))
	if err != nil {
		return nil, err
	}
	a := &active{number: n, files: f, file: file, seed: seedOf(nonce, 'l', n)}
	b := le.AppendUint64(make([]byte, HeadLen, plainHead+len(own)), nonce)
	b = append(le.AppendUint64(b, n), own...)
	err = a.append(TypeHead, b)
	if err == nil {
		err = f.syncDirIfRequired()
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return a, nil
}

// resume reopens a segment for appending, truncated to its valid size.
func (f *files) resume(nonce, n uint64, size int64) (*active, error) {
	file, err := os.OpenFile(f.path(segmentName(n)), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	a := &active{number: n, size: size, files: f, file: file, seed: seedOf(nonce, 'l', n)}
	if err := a.truncate(); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return a, nil
}

func (a *active) truncate() error {
	was, err := a.file.Seek(0, io.SeekEnd)
	if err != nil || was == a.size {
		return err
	}
	a.files.Log.Info("dropped an incomplete record at the end of the log",
		zap.String("file", segmentName(a.number)), zap.Int64("bytes", was-a.size))
	if err := a.files.truncate(a.file, a.size); err != nil {
		return err
	}
	return a.files.syncIfRequired(a.file)
}

// append appends a record, as durably as Sync requires. rec consists of HeadLen bytes reserved for the head, and then
// the payload.
func (a *active) append(typ byte, rec []byte) error {
	seal(rec, typ, a.seed, a.size)
	if err := a.write(rec); err != nil {
		return err
	}
	return a.endRecord(len(rec))
}

// appendPieces is append for a payload in pieces. A crash between two of them leaves a short record, as one in the
// middle of a write does.
func (a *active) appendPieces(h recordHead, pieces iter.Seq2[[]byte, error]) error {
	var head [HeadLen]byte
	h.put(head[:], a.seed, a.size)
	if err := a.write(head[:]); err != nil {
		return err
	}
	for piece, err := range pieces {
		if err == nil {
			err = a.write(piece)
		}
		if err != nil {
			return err
		}
	}
	return a.endRecord(HeadLen + h.size)
}

// write writes b, and waits for space if it must: unlike a failed sync, a short write leaves the file in a known state.
// The head of a segment does not wait, so that a log cannot begin on a full disk.
func (a *active) write(b []byte) error {
	for {
		n, err := a.files.writeSome(a.file, b)
		if a.size == 0 || !a.files.Disk.AwaitSpace(err) {
			return err
		}
		b = b[n:]
	}
}

func (a *active) endRecord(size int) error {
	if err := a.files.syncIfRequired(a.file); err != nil {
		return fmt.Errorf("sync: %w", err)
	}
	a.size += int64(size)
	return nil
}

// close closes the file. It does nothing if a is nil.
func (a *active) close() error {
	if a == nil {
		return nil
	}
	return a.file.Close()
}

// readSegment passes a segment to c. It returns the size of the segment's valid part, and the end of the log there. A
// torn record ends the newest segment; if that record is the segment's head, size is 0. Errors: c's, ErrBad, I/O
// errors.
func (f *files) readSegment(in *Manifest, n uint64, newest bool, c Contents) (size int64, end uint64, err error) {
	file, err := os.Open(f.path(segmentName(n)))
	if err != nil {
		return 0, 0, err
	}
	defer func() { _ = file.Close() }()
	info, err := file.Stat()
	if err != nil {
		return 0, 0, err
	}
	r := newRecords(file, info.Size(), seedOf(in.Nonce, 'l', n), MaxRecord)
	streamer, streams := c.(Streamer)
	r.skipsLong = streams
	for {
		at := r.at
		typ, payload, err := r.next()
		if bad, ok := errors.AsType[*badRecord](err); ok && newest {
			torn, err := bad.torn(in.Sync, file, r)
			if torn || err != nil {
				return at, end, err
			}
		}
		switch {
		case err == io.EOF && at == 0 && !newest:
			err = ErrBad
		case err == io.EOF:
			return at, end, nil
		case err != nil:
		case (at == 0) != (typ == TypeHead):
			err = ErrBad
		case at > 0 && payload == nil:
			end, err = streamer.Stream(typ, io.NewSectionReader(file, at+HeadLen, r.at-at-HeadLen))
		case at > 0:
			end, err = c.Record(typ, payload)
		case len(payload) < 16 || le.Uint64(payload) != in.Nonce || le.Uint64(payload[8:]) != n:
			err = ErrBad
		default:
			end, err = c.Segment(n, payload[16:])
		}
		if err != nil {
			return 0, 0, fmt.Errorf("%s at offset %d: %w", segmentName(n), at, err)
		}
	}
}

// torn reports whether the bad record, in the newest file, can be a torn write. After a
// process crash a write can only be short. After a power loss it may contain anything,
// but no record follows.
func (e *badRecord) torn(s Sync, file io.ReaderAt, r *records) (bool, error) {
	if e.short || s != Always {
		return e.short, nil
	}
	next, err := headFrom(file, e.at+1, r.size, r.seed)
	return next == r.size, err
}
