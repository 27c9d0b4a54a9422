package core

import (
	"sync/atomic"
	"time"
)

// Clients can write faster than peers apply. Updates are then dropped, from the ring or by the receiver, and the
// reconciliation that must follow does not end while the load lasts. So each origin has a window, like a TCP sender:
// its bulk writes wait while its unacknowledged updates exceed the size of the window. The window waits for a
// neighbour only as long as that neighbour makes progress. It also counts as full while tombstones overflow, or the
// backend of this member or of a neighbour is slow.

// progressWithin is how long a neighbour may acknowledge nothing before the window stops waiting for it.
const progressWithin = 500 * time.Millisecond

// holdUploadsFor is how long an unacknowledged value may delay further uploads. The server refuses uploads that have
// waited five times as long, and a slow peer must not cause that.
const holdUploadsFor = time.Second

// window is the flow control of local updates. Core.mu guards it, but opened may be read without the mutex.
type window struct {
	size int64 // in bytes; 0 disables flow control
	// marks are in ascending order. The first is the newest mark that all neighbours which make progress have
	// acknowledged.
	marks  []mark
	opened atomic.Pointer[chan struct{}] // nil unless the window is full; closed when it is no longer full
	large  largeUpdate                   // the newest
}

// largeUpdate is a local update with a large value.
type largeUpdate struct {
	at   time.Duration
	seq  uint64
	size int64 // of the value, in bytes
}

// mark records how much this origin had written at a point in time.
type mark struct {
	at       time.Duration
	seq      uint64
	bytes    int64
	position uint64 // ring position of the next update
}

// WindowFull returns nil unless the window is full. Otherwise it returns a channel that is closed when the window is
// no longer full. It takes no mutex.
func (k *Core) WindowFull() <-chan struct{} {
	if opened := k.window.opened.Load(); opened != nil {
		return *opened
	}
	return nil
}

// fillsWindow reports whether the unacknowledged local updates exceed 1/part of the window.
func (k *Core) fillsWindow(part int64) bool {
	return k.window.size > 0 && k.unacknowledged() > k.window.size/part
}

// unacknowledged returns the bytes of the local updates that are in the window.
func (k *Core) unacknowledged() int64 { return k.state.WrittenBytes() - k.window.marks[0].bytes }

// expectLarge makes room in the ring for the next local update, which has a large value of size bytes.
func (k *Core) expectLarge(size int, now time.Duration) {
	k.window.large = largeUpdate{now, k.state.Written() + 1, int64(size)}
	k.fitMemory()
}

// A window that is not full admits a value of any size, and with many shards one value is larger than a window, and
// than a ring. So the ring grows until peers acknowledge the value, and uploads get that much less memory. Further
// values then wait in their sockets, whatever their shard.

// roomForLarge returns how many bytes the ring needs beyond its share, in order to keep the newest large value and the
// unacknowledged updates around it.
func (k *Core) roomForLarge() int64 {
	w := &k.window
	if w.large.seq <= w.marks[0].seq {
		return 0
	}
	return min(k.unacknowledged(), k.budget.Uploads.Limit()) + w.large.size
}

// overshootBytes returns how much less memory uploads get.
func (k *Core) overshootBytes(now time.Duration) int64 {
	w := &k.window
	if w.large.seq <= w.marks[0].seq || now-w.large.at > holdUploadsFor {
		return 0
	}
	return max(k.unacknowledged()-w.size, 0)
}

// signalWindow makes WindowFull report the present state.
func (k *Core) signalWindow() {
	w := &k.window
	// The short delay of each call does not relieve a slow backend, because a pipeline has many writes in one call.
	overloaded := k.gc.Overflows() || k.Backpressure() || k.replica.Queue().Slow()
	full, wasFull := k.fillsWindow(1) || overloaded, w.opened.Load() != nil
	switch {
	case full && !wasFull:
		w.opened.Store(new(make(chan struct{})))
	case wasFull && !full:
		close(*w.opened.Swap(nil))
	}
}

// slideWindow takes account of new updates and acknowledgements. It returns the position in the ring from which
// a neighbour may still lack local updates.
func (k *Core) slideWindow(now time.Duration) (position uint64) {
	w := &k.window
	present := mark{now, k.state.Written(), k.state.WrittenBytes(), k.state.Ring.Next()}
	if last := len(w.marks) - 1; last >= 0 && w.marks[last].seq == present.seq {
		w.marks[last] = present
	} else {
		w.marks = append(w.marks, present)
	}
	acknowledged := k.acknowledged(now)
	for len(w.marks) > 1 && w.marks[1].seq <= acknowledged {
		w.marks = w.marks[1:]
	}
	k.signalWindow()
	return w.marks[0].position
}

// acknowledged returns the seq of the newest local update that all neighbours which make progress have.
func (k *Core) acknowledged(now time.Duration) uint64 {
	seq, oldest := k.state.Written(), k.window.marks[0]
	for _, p := range k.peers.Near {
		ack := p.Vector[k.id]
		keepsUp := ack.Seq >= oldest.seq && now-oldest.at <= progressWithin
		catchesUp := ack.Seq >= k.state.Ring.Dropped(k.id) && now-ack.Moved <= progressWithin
		if p.Reporting() && (keepsUp || catchesUp) {
			seq = min(seq, ack.Seq)
		}
	}
	return seq
}
