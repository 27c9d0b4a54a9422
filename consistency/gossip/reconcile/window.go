package reconcile

import (
	"slices"
	"time"

	"github.com/attunekv/attune/consistency/gossip/wire"
)

const (
	// maxWindow limits the open requests of a pull.
	maxWindow = 64
	// maxQueueing is how much longer than the quickest one a response may take before the window shrinks. Forwarded
	// commands share the connection, and wait that long, too.
	maxQueueing = 10 * time.Millisecond
)

// window holds the requests of a pull that have no response yet. With several of them both members work at the same
// time, and the round trip does not set the pace.
type window struct {
	open     []openRequest // oldest first
	number   uint64        // of the newest request
	extra    int           // how many may be open besides one
	quickest time.Duration // the shortest time that a response has taken; 0 before the first
	largest  int           // the bytes of the largest response
	since    time.Duration // when a request was last sent, or answered
	retries  int           // timeouts since the last response
}

type openRequest struct {
	request
	at time.Duration // when it was sent first
}

func (w *window) hasRoom() bool { return len(w.open) <= w.extra }

// add numbers q, and opens it.
func (w *window) add(q *request, now time.Duration) {
	w.number++
	q.number = w.number
	w.open = append(w.open, openRequest{*q, now})
	w.since = now
}

// find returns the position of the request that a response belongs to, or -1.
func (w *window) find(kind byte, number uint64) int {
	return slices.IndexFunc(w.open, func(q openRequest) bool {
		return q.number == number && (kind == wire.FrameRecords) == (q.kind == wire.FrameWant)
	})
}

// close removes the request at position i, whose response has size bytes. It resizes the window so that the responses
// in transit take at most about limit bytes.
func (w *window) close(i, size, limit int, now time.Duration) {
	took := max(now-w.open[i].at, 1)
	w.open = slices.Delete(w.open, i, i+1)
	w.since, w.retries = now, 0
	w.largest = max(w.largest, size, recordsBytes)
	if w.quickest == 0 || took < w.quickest {
		w.quickest = took
	}
	if took <= w.quickest+w.quickest/4+maxQueueing {
		w.extra++
	} else {
		w.extra--
	}
	w.extra = max(min(w.extra, maxWindow-1, limit/w.largest-1), 0)
}
