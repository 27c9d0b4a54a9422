package journal

import (
	"bufio"
	"io"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/internal/transport/wire"
)

// reading is the state of one pass over the journal's files. Open makes one pass, and Replay another.
type reading struct {
	from  uint64 // position of the state, or 0
	at    uint64 // position of the next record
	begun bool
	met   bool // a record begins at from
	bound int64
	each  func(record []byte) error // called for each record at or after from
}

func (r *reading) State(n uint64, head []byte) error {
	if len(head) != 16 || le.Uint64(head) != n {
		return disk.ErrBad
	}
	r.from, r.bound = n, int64(le.Uint64(head[8:]))
	return nil
}

func (r *reading) Segment(start uint64, head []byte) (uint64, error) {
	if len(head) > 0 {
		return 0, disk.ErrBad
	}
	if !r.begun && start > r.from {
		return 0, disk.Damaged("the records from %d to %d are missing", r.from, start)
	}
	r.begun, r.at = true, start
	return start, nil
}

// advance moves past a record with a payload of size bytes, and reports whether the state lacks it.
func (r *reading) advance(size int64) (needed bool) {
	at := r.at
	r.at += disk.HeadLen + uint64(size)
	r.met = r.met || at == r.from
	return at >= r.from
}

var _ disk.Streamer = (*reading)(nil)

func (r *reading) Stream(typ byte, payload *io.SectionReader) (uint64, error) {
	if typ != disk.TypeBatch {
		return 0, disk.ErrBad
	}
	if !r.advance(payload.Size()) {
		return r.at, nil
	}
	return r.at, eachStreamed(payload, r.each)
}

func (r *reading) Record(typ byte, payload []byte) (uint64, error) {
	needed := r.advance(int64(len(payload)))
	switch {
	case typ == disk.TypeBatch && needed:
		return r.at, eachRecord(payload, r.each)
	case typ == disk.TypeBatch:
		return r.at, nil
	case typ == typeBound && len(payload) == 8:
		r.bound = max(r.bound, int64(le.Uint64(payload)))
		return r.at, nil
	}
	return 0, disk.ErrBad
}

func (r *reading) Complete() error {
	switch {
	case r.at < r.from:
		return disk.Damaged("the state is of position %d, and the journal ends at %d", r.from, r.at)
	case !r.met && r.at != r.from:
		return disk.Damaged("the state is of position %d, where no record begins", r.from)
	}
	return nil
}

// EachSalvaged calls fn with each record that can be read. It returns the error of fn, or a read error.
func EachSalvaged(r *disk.Salvage, fn func(record []byte) error) error {
	return r.Records(func(typ byte, payload []byte) error {
		if typ != disk.TypeBatch {
			return nil
		}
		return eachRecord(payload, fn)
	})
}

// eachRecord calls fn with each record of the batch b, and stops at the first error. The records alias b. If b is
// malformed, it returns disk.ErrBad after the valid records.
func eachRecord(b []byte, fn func(record []byte) error) error {
	for r := (wire.Reader{Rest: b}); len(r.Rest) > 0; {
		record := r.Sized()
		if r.Bad {
			return disk.ErrBad
		}
		if err := fn(record); err != nil {
			return err
		}
	}
	return nil
}

// eachStreamed is eachRecord for a batch in a file. It also returns I/O errors.
func eachStreamed(batch *io.SectionReader, fn func(record []byte) error) error {
	records := bufio.NewScanner(batch)
	records.Buffer(make([]byte, bufio.MaxScanTokenSize), int(batch.Size())+1)
	records.Split(splitRecord)
	for records.Scan() {
		if err := fn(records.Bytes()); err != nil {
			return err
		}
	}
	return records.Err()
}

// splitRecord is the [bufio.SplitFunc] for a batch.
func splitRecord(data []byte, atEOF bool) (advance int, record []byte, err error) {
	r := wire.Reader{Rest: data}
	record = r.Sized()
	switch {
	case !r.Bad:
		return len(data) - len(r.Rest), record, nil
	case atEOF && len(data) > 0:
		return 0, nil, disk.ErrBad
	}
	return 0, nil, nil
}
