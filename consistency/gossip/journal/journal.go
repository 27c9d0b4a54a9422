package journal

import (
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"sync/atomic"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/internal/resource/spill"
)

// typeBound is a record of the clock's bound.
const typeBound = disk.TypeOwn

// maxCopied is the size in bytes up to which a batch is copied behind its head, to save a system call.
const maxCopied = 256 << 10

var le = binary.LittleEndian

// Journal is the data directory of one controller. Its methods may be called from any goroutine, but a method that
// takes a callback must not be called from within a callback.
type Journal struct {
	*disk.Log
	mu    disk.Mutex   // held while a bound is written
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

// Append appends a batch of the records of [AppendRecord], as [disk.Log.Append] does: after a crash the journal has all
// of them or none.
func (j *Journal) Append(records *spill.Buffer) (err error) {
	switch {
	case records.Spilled() || len(records.Tail) > maxCopied:
		err = j.AppendPieces(disk.TypeBatch, records.Read())
	case len(records.Tail) > 0:
		err = j.Log.Append(disk.TypeBatch, func(b []byte, end uint64) ([]byte, uint64) {
			b = append(b, records.Tail...)
			return b, end + uint64(len(b))
		})
	}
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

// AppendRecord appends a record to a batch: its length, and then the bytes that fill appends.
func AppendRecord(batch []byte, fill func([]byte) []byte) []byte {
	const guess = 2 // bytes of the length; with another number, the record is moved
	var length [binary.MaxVarintLen64]byte
	at := len(batch)
	batch = fill(append(batch, length[:guess]...))
	n := binary.PutUvarint(length[:], uint64(len(batch)-at-guess))
	return slices.Replace(batch, at, at+guess, length[:n]...)
}
