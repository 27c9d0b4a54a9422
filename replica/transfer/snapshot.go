package transfer

import (
	"errors"
	"io"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// Sentinel errors of an IndexSnapshot.
var (
	// ErrSnapshotOpen is returned by IndexSnapshot while an earlier one is open. Close that first,
	// or retry later.
	ErrSnapshotOpen = errors.New("an index snapshot is already open")
	// ErrSnapshotDone is returned by WriteTo when the IndexSnapshot was closed or already written.
	// Take a new one.
	ErrSnapshotDone = errors.New("index snapshot is closed or already written")
)

// IndexSnapshot is a snapshot of the index, to be written out while it changes. An entry that is
// about to change, and was not written out yet, is copied first.
type IndexSnapshot struct {
	t        *Transfer
	floor    attune.Version
	views    [index.Segments]index.View
	copies   [index.Segments]entryCopies // guarded by the lock of the segment
	taken    atomic.Bool                 // WriteTo was called
	closed   atomic.Bool
	spilling atomic.Bool // spill is running
}

// IndexSnapshot takes a snapshot: every Apply and Flush that returned is in the IndexSnapshot, none
// that begins later is. It takes some ten microseconds, whatever the index holds. The caller must
// Close it. Errors: [ErrSnapshotOpen].
func (t *Transfer) IndexSnapshot() (*IndexSnapshot, error) {
	if !t.snapshotOpen.CompareAndSwap(false, true) {
		return nil, ErrSnapshotOpen
	}
	c := &IndexSnapshot{t: t}
	t.index.LockAll()
	defer t.index.UnlockAll()
	c.floor = t.index.Floor()
	preserve := c.preserve
	for i := range index.Segments {
		t.index.SegmentAt(i).Open(&c.views[i], preserve)
	}
	return c, nil
}

// WriteTo writes the index as [Transfer.Install] reads it, once, from any goroutine, while the
// replica is used. It implements [io.WriterTo]. Of the local state it includes the access time, so
// that a new replica knows what to evict first. Errors: [ErrSnapshotDone], w's, those of the temporary file.
func (c *IndexSnapshot) WriteTo(w io.Writer) (int64, error) {
	if c.taken.Swap(true) {
		return 0, ErrSnapshotDone
	}
	out := sumWriter{w: w}
	b := append(make([]byte, 0, 4+blockLen*index.FlatLen), indexFormat)
	b = le.AppendUint64(b, uint64(c.floor))
	if err := out.write(b); err != nil {
		return out.n, err
	}
	var total uint64
	for i := range c.views {
		for {
			n, err := c.block(i, b[:cap(b)])
			if n == 0 && err == nil {
				n, err = c.spilledBlock(i, b[:cap(b)])
			}
			if err != nil {
				return out.n, err
			}
			if n == 0 {
				break
			}
			total += uint64(n)
			c.t.index.NoteWork(int64(n))
			if err := out.write(b[:4+n*index.FlatLen]); err != nil {
				return out.n, err
			}
		}
	}
	b = le.AppendUint32(b[:0], 0)
	err := errors.Join(out.write(le.AppendUint64(b, total)), out.sum())
	return out.n, err
}

// block encodes the next entries of segment i into b as one block of the snapshot format, count included. It
// returns the number of entries: 0 if there are no more in memory.
func (c *IndexSnapshot) block(i int, b []byte) (int, error) {
	s, v := c.t.index.SegmentAt(i), &c.views[i]
	s.Lock()
	defer s.Unlock()
	if c.closed.Load() {
		return 0, ErrSnapshotDone
	}
	n := 0
	for ; n < blockLen; n++ {
		to := (*[index.FlatLen]byte)(b[4+n*index.FlatLen:])
		if e, at := v.Next(); e != nil {
			v.Take(at)
			flat := v.Segment().Flatten(e)
			flat.Encode(to)
		} else if copied := c.copies[i].pop(&c.t.budget.Index); copied != nil {
			copied.Encode(to)
		} else {
			break
		}
	}
	le.PutUint32(b, uint32(n))
	return n, nil
}

// Close ends the IndexSnapshot: nothing is copied for it any more, and a WriteTo under way
// fails. Closing it again does nothing.
func (c *IndexSnapshot) Close() {
	if c.closed.Swap(true) {
		return
	}
	for i := range c.views {
		s := c.t.index.SegmentAt(i)
		s.Lock()
		s.Close(&c.views[i])
		left := c.copies[i]
		c.copies[i] = entryCopies{}
		s.Unlock()
		left.free(&c.t.budget.Index)
	}
	c.t.snapshotOpen.Store(false)
}
