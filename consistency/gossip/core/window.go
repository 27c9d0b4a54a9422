package core

import (
	"time"
)

// Clients can write faster than peers apply. Updates are then dropped, from the ring or by the receiver, and the
// reconciliation that must follow does not end while the load lasts. So each origin has a window, like a TCP sender:
// it reports no room while its unacknowledged updates exceed the size of the window. The window waits for a neighbour
// only as long as that neighbour makes progress.

// progressWithin is how long a neighbour may acknowledge nothing before the window stops waiting for it.
const progressWithin = 500 * time.Millisecond

// window is the flow control of local updates. Core.mu guards it.
type window struct {
	size int64 // in bytes; 0 disables flow control
	// marks are in ascending order. The first is the newest mark that all neighbours which make progress have
	// acknowledged.
	marks []mark
	large largeUpdate // the newest
}

// largeUpdate is a local update with a large value.
type largeUpdate struct {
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

// fillsWindow reports whether the unacknowledged local updates exceed 1/part of the window.
func (k *Core) fillsWindow(part int64) bool {
	return k.window.size > 0 && k.unacknowledged() > k.window.size/part
}

// unacknowledged returns the bytes of the local updates that are in the window.
func (k *Core) unacknowledged() int64 { return k.state.WrittenBytes() - k.window.marks[0].bytes }

// expectLarge makes room in the ring for the next local update, which has a large value of size bytes.
func (k *Core) expectLarge(size int) {
	k.window.large = largeUpdate{k.state.Written() + 1, int64(size)}
	k.fitMemory()
}

// A window that is not full admits a value of any size, and with many shards one value is larger than a window, and
// than a ring. So the ring grows until peers acknowledge the value.

// roomForLarge returns how many bytes the ring needs beyond its share, in order to keep the newest large value and the
// unacknowledged updates around it.
func (k *Core) roomForLarge() int64 {
	w := &k.window
	if w.large.seq <= w.marks[0].seq {
		return 0
	}
	return min(k.unacknowledged(), k.budget.Uploads.Limit()) + w.large.size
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
