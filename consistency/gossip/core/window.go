package core

import (
	"sync/atomic"
	"time"
)

// Clients can write faster than peers apply. Updates are then dropped, from the ring or by the receiver, and the
// reconciliation that must follow does not end while the load lasts. So each origin has a window, as a sender in
// TCP has: while neighbours have not acknowledged so many bytes of its updates, its bulk writes wait. A neighbour
// counts only as long as it makes progress.

// progressWithin is how long a neighbour may acknowledge nothing, and still count.
const progressWithin = 500 * time.Millisecond

// window is the flow control of local updates. The Core's mutex guards it, but opened may be read without.
type window struct {
	size int64 // bytes; 0: there is no flow control
	// marks are in ascending order. All neighbours that count have acknowledged the first, and none of the others.
	marks  []mark
	opened atomic.Pointer[chan struct{}] // is closed when the window has room again; nil: it has room
}

// mark is how much this origin had written at a time.
type mark struct {
	at       time.Duration
	seq      uint64
	bytes    int64
	position uint64 // in the ring, of the next update
}

// WindowFull returns nil if the window has room, and otherwise a channel that is closed when it has. It takes no mutex.
func (k *Core) WindowFull() <-chan struct{} {
	if opened := k.window.opened.Load(); opened != nil {
		return *opened
	}
	return nil
}

// fillsWindow reports whether the unacknowledged local updates exceed a part of the window: 1 is all, 4 a quarter.
func (k *Core) fillsWindow(part int64) bool {
	return k.window.size > 0 && k.unacknowledged() > k.window.size/part
}

// unacknowledged returns the bytes of the local updates that are in the window.
func (k *Core) unacknowledged() int64 { return k.state.WrittenBytes() - k.window.marks[0].bytes }

// signalWindow makes WindowFull report the present state.
func (k *Core) signalWindow() {
	w := &k.window
	full, wasFull := k.fillsWindow(1), w.opened.Load() != nil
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

// acknowledged returns the newest local update that all neighbours have which count.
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
