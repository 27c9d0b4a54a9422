package disk

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"go.uber.org/zap"
)

const (
	chunkLen = 256 << 10
	// syncEvery is how many bytes of a state are written between syncs, with Always. A single sync at the end would
	// make the syncs of segments wait for the whole state.
	syncEvery = 16 << 20
)

// writeState saves the engine's head and the output of write to a temporary file, for publishState. It calls mayWrite
// before each record, and aborts if that fails. It returns the error of mayWrite or write, or an I/O error; no file
// is left then.
func (f *files) writeState(nonce, n uint64, head []byte, mayWrite func() error, write func(io.Writer) error) error {
	if len(head) > chunkLen-8 {
		return fmt.Errorf("head of %d bytes", len(head))
	}
	if err := f.remove(stateName(n) + tmpSuffix); err != nil { // left by an attempt that failed
		return err
	}
	file, err := f.create(stateName(n) + tmpSuffix)
	if err != nil {
		return err
	}
	w := &stateWriter{files: f, file: file, seed: seedOf(nonce, 's', n), mayWrite: mayWrite}
	w.buf = make([]byte, HeadLen)
	w.buf = append(le.AppendUint64(w.buf, nonce), head...)
	if err := errors.Join(w.writeAll(write), file.Close()); err != nil {
		f.dropState(n)
		return err
	}
	return nil
}

// publishState renames the temporary file of state n to its final name.
func (f *files) publishState(n uint64) error {
	err := f.rename(stateName(n)+tmpSuffix, stateName(n))
	if err != nil {
		f.dropState(n)
	}
	return err
}

// dropState removes the temporary file. If that fails, the next SaveState or OpenLog
// does.
func (f *files) dropState(n uint64) { _ = f.remove(stateName(n) + tmpSuffix) }

// stateWriter writes a state as a sequence of chunk records.
type stateWriter struct {
	files    *files
	file     *os.File
	seed     uint32
	mayWrite func() error
	at       int64 // offset of the next record
	unsynced int64
	total    uint64 // bytes in all chunks so far
	buf      []byte // HeadLen bytes reserved for the head, then the payload
}

func (w *stateWriter) writeAll(write func(io.Writer) error) error {
	if err := w.flush(typeStateHead); err != nil {
		return err
	}
	if err := write(w); err != nil {
		return err
	}
	w.buf = le.AppendUint64(w.buf, w.total)
	if err := w.flush(typeEnd); err != nil {
		return err
	}
	return w.files.syncIfRequired(w.file)
}

// Write implements [io.Writer]. Each call begins a new record, so damage loses little,
// and a reader can resume at the start of a Write.
func (w *stateWriter) Write(p []byte) (int, error) {
	n := 0
	for n < len(p) {
		k := min(len(p)-n, HeadLen+chunkLen-len(w.buf))
		w.buf = append(w.buf, p[n:n+k]...)
		n += k
		w.total += uint64(k)
		if len(w.buf) == HeadLen+chunkLen {
			if err := w.flush(typeChunk); err != nil {
				return n, err
			}
		}
	}
	if len(w.buf) > HeadLen {
		return n, w.flush(typeChunk)
	}
	return n, nil
}

// flush writes a record.
func (w *stateWriter) flush(typ byte) error {
	if err := w.mayWrite(); err != nil {
		return err
	}
	seal(w.buf, typ, w.seed, w.at)
	if err := w.files.write(w.file, w.buf); err != nil {
		return err
	}
	n := int64(len(w.buf))
	w.at, w.unsynced = w.at+n, w.unsynced+n
	w.buf = w.buf[:HeadLen]
	if w.unsynced >= syncEvery {
		w.unsynced = 0
		return w.files.syncIfRequired(w.file)
	}
	return nil
}

// StateReader returns exactly the bytes saved in a state. It reports damage at the
// latest at the end.
type StateReader struct {
	Head  []byte // the engine's header
	file  *os.File
	recs  *records
	rest  []byte // the unread part of the current chunk
	total uint64 // bytes in all chunks so far
	err   error  // sticky

	// missing, if set, allows reading a damaged state, and receives the damaged ranges.
	missing func(at, bytes int64)
	seed    uint32
}

// openState opens a state, for [StateReader.Use]. Errors: ErrBad, I/O errors.
func (f *files) openState(nonce, n uint64) (*StateReader, error) {
	file, err := os.Open(f.path(stateName(n)))
	if err != nil {
		return nil, err
	}
	r := &StateReader{file: file}
	if err := r.open(nonce, n); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return r, nil
}

func (r *StateReader) open(nonce, n uint64) error {
	info, err := r.file.Stat()
	if err != nil {
		return err
	}
	r.seed = seedOf(nonce, 's', n)
	r.recs = newRecords(r.file, info.Size(), r.seed, chunkLen)
	typ, payload, err := r.recs.next()
	if err == io.EOF {
		return ErrBad
	}
	if err != nil {
		return err
	}
	if typ != typeStateHead || len(payload) < 8 || le.Uint64(payload) != nonce {
		return ErrBad
	}
	r.Head = slices.Clone(payload[8:])
	return nil
}

// Use calls read with r, and then closes r. Errors: read's; ErrBad, even if read did not notice the damage; I/O
// errors.
func (r *StateReader) Use(read func(io.Reader) error) error {
	err := read(r)
	if r.err != nil && r.err != io.EOF {
		err = r.err
	}
	return errors.Join(err, r.file.Close())
}

// Read implements [io.Reader].
func (r *StateReader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 {
		if r.err == nil {
			r.err = r.next()
		}
		if r.missing != nil && errors.Is(r.err, ErrBad) {
			return 0, io.EOF // until Next
		}
		if r.err != nil {
			return 0, r.err
		}
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// Next resumes reading after damage, if damage ended it; see [Salvage.State].
func (r *StateReader) Next() bool {
	if r.missing == nil || !errors.Is(r.err, ErrBad) {
		return false
	}
	at := r.recs.at
	next, err := headFrom(r.file, at+1, r.recs.size, r.seed)
	r.err = err
	if err != nil {
		return true // the next Read fails
	}
	r.missing(at, next-at)
	if next == r.recs.size {
		r.err = io.EOF
		return false
	}
	r.recs.seek(r.file, next)
	return true
}

func (r *StateReader) next() error {
	typ, payload, err := r.recs.next()
	if err == io.EOF {
		return fmt.Errorf("its end is missing: %w", ErrBad)
	}
	if err != nil {
		return err
	}
	switch {
	case typ == typeChunk:
		r.rest = payload
		r.total += uint64(len(payload))
		return nil
	case typ == typeEnd && len(payload) == 8:
		accountedFor := le.Uint64(payload) == r.total || r.missing != nil
		if accountedFor && r.recs.at == r.recs.size {
			return io.EOF
		}
	}
	return &badRecord{at: r.recs.at}
}

// newestState returns the number of the newest of states that is intact, and whose engine header read accepts. It
// returns only I/O errors.
func (f *files) newestState(nonce uint64, states []uint64, read func(n uint64, head []byte) error) (n uint64, found bool, err error) {
	for _, n := range slices.Backward(states) {
		r, err := f.openState(nonce, n)
		if err == nil {
			err = r.Use(func(r io.Reader) error {
				_, err := io.Copy(io.Discard, r)
				return err
			})
		}
		if err == nil {
			err = read(n, r.Head)
		}
		if err == nil {
			return n, true, nil
		}
		if !errors.Is(err, ErrBad) {
			return 0, false, err
		}
		f.Log.Error("a state file is damaged", zap.String("file", stateName(n)), zap.Error(err))
	}
	return 0, false, nil
}
