package journal

import (
	"encoding/binary"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune/consistency/disk"
)

// typeBound is a record of the clock's bound.
const typeBound = disk.TypeOwn

var le = binary.LittleEndian

// Journal is the data directory of one controller. Its methods may be called from any goroutine, but a method that
// takes a callback must not be called from within a callback.
type Journal struct {
	*disk.Log
	mu    sync.Mutex   // held while a bound is written
	bound atomic.Int64 // unix milliseconds, as durable as the records
}

// Open opens the journal in o.Dir: see [disk.OpenLog]. It reads all files, so its time grows with their size.
func Open(o disk.Options) (*Journal, error) {
	r := reading{each: func([]byte) error { return nil }}
	l, err := disk.OpenLog(o, disk.Journal, &r, nil)
	if err != nil {
		return nil, err
	}
	j := &Journal{Log: l}
	if _, known := l.Identity(); known {
		j.bound.Store(r.bound)
	}
	return j, nil
}

// Append appends records in order, as [disk.Log.Append] does. The caller may modify them after it returns.
func (j *Journal) Append(records [][]byte) error {
	if len(records) == 0 {
		return nil
	}
	err := j.Log.Append(disk.TypeBatch, func(b []byte, end uint64) ([]byte, uint64) {
		b = appendBatch(b, records)
		return b, end + uint64(len(b))
	})
	if err != nil {
		return fmt.Errorf("append to the journal: %w", err)
	}
	return nil
}

// SetBound records that the clock will issue no version later than ms, in unix milliseconds, until SetBound is called
// again. When it returns, the bound is as durable as appended records, and the clock may issue versions up to it. A
// bound that is not above the previous one is ignored. Each call writes to disk, so ms should be some seconds ahead.
// Errors are the same as for Append, and have the same consequence.
func (j *Journal) SetBound(ms int64) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if ms <= j.Bound() {
		return nil
	}
	err := j.Log.Append(typeBound, func(b []byte, end uint64) ([]byte, uint64) {
		b = le.AppendUint64(b, uint64(ms))
		return b, end + uint64(len(b))
	})
	if err != nil {
		return fmt.Errorf("write the clock's bound to the journal: %w", err)
	}
	j.bound.Store(ms)
	return nil
}

// Bound returns the highest value passed to SetBound, also before a restart, or 0 if there is none. The clock resumes
// from it.
func (j *Journal) Bound() int64 { return j.bound.Load() }

// Checkpoint saves the output of write as a state with all records before at, which Mark
// returned: see [disk.Log.SaveState].
func (j *Journal) Checkpoint(at uint64, write func(io.Writer) error) error {
	// Once mu is free, Bound includes every bound appended before at.
	j.mu.Lock()
	bound := j.Bound()
	j.mu.Unlock()
	return j.SaveState(at, le.AppendUint64(le.AppendUint64(nil, at), uint64(bound)), write)
}

// Replay calls fn with every record after the newest state, in order, until it fails. A
// record is valid until fn returns. Call it between Open and the first Append. Errors:
// fn's, I/O errors.
func (j *Journal) Replay(fn func(record []byte) error) error {
	// OpenLog has verified completeness. A journal started to recover a damaged one does not
	// begin at 0, and has no state yet.
	return j.Log.Replay(&reading{from: j.Saved(), begun: true, each: fn})
}

// appendBatch appends the payload of a batch.
func appendBatch(b []byte, records [][]byte) []byte {
	for _, r := range records {
		b = binary.AppendUvarint(b, uint64(len(r)))
		b = append(b, r...)
	}
	return b
}
