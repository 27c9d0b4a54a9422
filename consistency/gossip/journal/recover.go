package journal

import (
	"encoding/binary"

	"github.com/attunekv/attune/consistency/disk"
)

// reading is a journal that is read: by Open, and again by Replay.
type reading struct {
	from  uint64 // position of the state, or 0
	at    uint64 // of the next record
	begun bool
	met   bool // a record begins at from
	bound int64
	each  func(record []byte) error // called with those behind from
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

func (r *reading) Record(typ byte, payload []byte) (uint64, error) {
	at := r.at
	r.at += disk.HeadLen + uint64(len(payload))
	r.met = r.met || at == r.from
	switch {
	case typ == disk.TypeBatch && at >= r.from:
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

// EachSalvaged calls fn with the records that can be read. Errors: fn's, those of reading.
func EachSalvaged(r *disk.Salvage, fn func(record []byte) error) error {
	return r.Records(func(typ byte, payload []byte) error {
		if typ != disk.TypeBatch {
			return nil
		}
		return eachRecord(payload, fn)
	})
}

// eachRecord calls fn with the records of a batch, which alias b, until it fails.
// Errors: fn's; disk.ErrBad, after the valid records.
func eachRecord(b []byte, fn func(record []byte) error) error {
	for len(b) > 0 {
		n, used := binary.Uvarint(b)
		if used <= 0 || n > uint64(len(b)-used) {
			return disk.ErrBad
		}
		end := used + int(n)
		if err := fn(b[used:end:end]); err != nil {
			return err
		}
		b = b[end:]
	}
	return nil
}
