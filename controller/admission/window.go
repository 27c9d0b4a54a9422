package admission

import (
	"sync"
	"time"

	"github.com/attunekv/attune/internal/resource/budget"
)

// Writes that wait for another controller take longer as their number grows. If all were started at once, all would
// time out after their work was done. So they are admitted only up to a window of bytes, which shrinks when they take
// too large a part of op-timeout.

// leastWindow is the minimum size of a window, in bytes. It is also the initial size, as the links may be slow. The
// maximum is [budget.Budget.PeerWindow].
const leastWindow = 1 << 20

// window is a queue whose limit adapts to the latency of batches.
type window struct {
	queue
	bytes budget.Account

	resizing sync.Mutex    // guards shrunk, and changes of the limit
	shrunk   time.Duration // when the limit last shrank
}

func (w *window) init(of weight) {
	w.queue = queue{kind: forWindow, weight: of, held: &w.bytes}
	w.bytes.SetLimit(leastWindow)
}

// resizeWindow adapts the window of c to the latency of a finished batch, which took the given number of round trips.
func (a *Admission) resizeWindow(c *claim, trips int, at time.Time) {
	w, now, timeout := &a.windows[c.queue.weight], a.clock(at), a.timeout()
	took := (now - c.since) / time.Duration(trips)
	most := a.budget.PeerWindow()
	slow, quick := took > timeout*2/5, w.bytes.Limit() != most && w.whenFull(took) < timeout/4
	if !slow && !quick {
		return
	}
	w.resizing.Lock()
	defer w.resizing.Unlock()
	switch {
	case quick:
		w.bytes.SetLimit(min(w.bytes.Limit()+c.bytes/4, most))
	case c.since > w.shrunk: // older batches ran in a larger window
		w.bytes.SetLimit(max(w.bytes.Limit()/2, leastWindow))
		w.shrunk = now
	}
}

// whenFull estimates how long a batch would have taken in a full window. So a window on fast links grows before it is
// needed, and the writes for a shard whose leader hangs do not fill it at once.
func (w *window) whenFull(took time.Duration) time.Duration {
	if w.length.Load() > 0 {
		return took
	}
	return took * time.Duration(1+w.bytes.Limit()/max(w.bytes.Used(), 1))
}
