package replica

import (
	"errors"
	"io"
	"sync/atomic"

	"github.com/attunekv/attune"
)

// snapshotPages is how many pages WriteTo encodes under one hold of a segment's lock: ten microseconds'
// work.
const snapshotPages = 32

// IndexSnapshot is a snapshot of the index, to be written out while it changes.
//
// It is copy-on-write: a page of the index is copied when it is about to change and was not written
// out yet. Pages, and not whole segments: a segment of a large index is megabytes, and the copy
// delays a client's response.
type IndexSnapshot struct {
	replica *Replica
	floor   attune.Version
	shadows [segments]shadow
	taken   atomic.Bool // by WriteTo
	closed  atomic.Bool
}

// shadow is a segment as an IndexSnapshot sees it, guarded by the segment's lock. It is attached to the
// segment until the IndexSnapshot is closed.
type shadow struct {
	n    uint32 // entries at the snapshot
	done uint32 // pages before it are written out

	// saved are pages as they were at the snapshot, by number; where it is nil or too
	// short the segment's own page still is. The links in both mean nothing.
	saved []*page
}

// pages is how many pages there were at the snapshot.
func (sh *shadow) pages() uint32 { return (sh.n + pageLen - 1) / pageLen }

// wants reports whether page p must be copied before a change.
func (sh *shadow) wants(p uint32) bool {
	return sh.done <= p && p < sh.pages() && (sh.saved == nil || sh.saved[p] == nil)
}

// keep stores a page that will not be modified any more.
func (sh *shadow) keep(p int, pg *page) {
	if !sh.wants(uint32(p)) {
		return
	}
	if sh.saved == nil {
		sh.saved = make([]*page, sh.pages())
	}
	sh.saved[p] = pg
}

// save is called before the entry at position i changes a replicated field,
// or is replaced.
func (s *segment) save(i uint32) {
	if i < s.n {
		s.leaves(s.at(i))
	}
	if s.shadow == nil || i >= s.shadow.n {
		return
	}
	if p := i / pageLen; s.shadow.wants(p) {
		pg := *s.pages[p]
		s.shadow.keep(int(p), &pg)
	}
}

// lockAll locks all segments: to readers and writers of all keys, everything until unlockAll is
// one moment. No other code holds more than one of the locks.
func (r *Replica) lockAll() {
	for i := range r.segs {
		r.segs[i].mu.Lock()
	}
}

func (r *Replica) unlockAll() {
	for i := range r.segs {
		r.segs[i].mu.Unlock()
	}
}

// IndexSnapshot takes a snapshot: every Apply and Flush that returned is in the IndexSnapshot, none
// that begins later is. It takes some ten microseconds, whatever the index holds. The caller must
// Close it. Errors: [ErrSnapshotOpen].
func (r *Replica) IndexSnapshot() (*IndexSnapshot, error) {
	if !r.snapshotOpen.CompareAndSwap(false, true) {
		return nil, ErrSnapshotOpen
	}
	c := &IndexSnapshot{replica: r}
	r.lockAll()
	defer r.unlockAll()
	c.floor = r.Floor()
	for i := range r.segs {
		s := &r.segs[i]
		c.shadows[i].n = s.n
		s.shadow = &c.shadows[i]
	}
	return c, nil
}

// WriteTo writes the index as [Replica.Install] reads it, once, from any goroutine, while the
// replica is used. It implements [io.WriterTo]. Of the local state it includes the access time, so
// that a new replica knows what to evict first. Errors: [ErrSnapshotDone], w's.
func (c *IndexSnapshot) WriteTo(w io.Writer) (int64, error) {
	if c.taken.Swap(true) {
		return 0, ErrSnapshotDone
	}
	out := sumWriter{w: w}
	b := append(make([]byte, 0, 4+blockLen*entryLen), indexFormat)
	b = le.AppendUint64(b, uint64(c.floor))
	if err := out.write(b); err != nil {
		return out.n, err
	}
	var total uint64
	for i := range c.shadows {
		for {
			n, err := c.block(i, b[:cap(b)])
			if err != nil {
				return out.n, err
			}
			if n == 0 {
				break
			}
			total += uint64(n)
			if err := out.write(b[:4+n*entryLen]); err != nil {
				return out.n, err
			}
		}
	}
	b = le.AppendUint32(b[:0], 0)
	err := errors.Join(out.write(le.AppendUint64(b, total)), out.sum())
	return out.n, err
}

// block puts the next entries of segment i into b, in the order and with the
// count of the format, and returns their number: 0 if there are no more.
func (c *IndexSnapshot) block(i int, b []byte) (int, error) {
	s, sh := &c.replica.segs[i], &c.shadows[i]
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.closed.Load() {
		return 0, ErrSnapshotDone
	}
	n := 0
	for end := min(sh.done+snapshotPages, sh.pages()); sh.done < end; sh.done++ {
		var pg *page
		if sh.saved != nil {
			pg, sh.saved[sh.done] = sh.saved[sh.done], nil
		}
		if pg == nil {
			pg = s.pages[sh.done]
		}
		for j := range min(pageLen, sh.n-sh.done*pageLen) {
			pg[j].encode((*[entryLen]byte)(b[4+n*entryLen:]))
			n++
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
	for i := range c.shadows {
		s := &c.replica.segs[i]
		s.mu.Lock()
		s.shadow = nil
		c.shadows[i].saved = nil
		s.mu.Unlock()
	}
	c.replica.snapshotOpen.Store(false)
}
