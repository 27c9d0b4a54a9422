package gossip

import (
	"time"

	"github.com/attunekv/attune"
)

// Bulk writes wait, in the order of their arrival, while the core's window is full. In any other order some would
// stop waiting near their deadline, and exceed the window.

// lightValue is the size, in bytes, up to which a single write does not count as a bulk write. Such writes are too
// slow to outrun replication, and must not wait for the bulk writes of other clients.
const lightValue = 2 << 10

// mustQueue reports whether ops must wait in awaitTurn.
func (e *Engine) mustQueue(ops []attune.Op) bool {
	light := len(ops) == 1 && len(ops[0].Value) <= lightValue
	if light || e.alone() {
		return false
	}
	return len(e.turn) > 0 || e.core.WindowFull() != nil
}

// awaitTurn waits until c is the oldest waiting bulk write and the window is not full, but for at most four fifths of
// c's remaining time. The next write proceeds when endTurn is called; c's bytes should be in the window by then.
func (e *Engine) awaitTurn(c *attune.Call) (endTurn func()) {
	if c.Trace != nil {
		defer c.Trace.Ended("store room", "waited for peers to acknowledge earlier writes")
	}
	var giveUp <-chan time.Time
	if !c.Deadline.IsZero() {
		giveUp = time.After(time.Until(c.Deadline) * 4 / 5)
	}
	select {
	case e.turn <- struct{}{}:
	case <-giveUp:
		return func() {}
	case <-e.ctx.Done():
		return func() {}
	}
	if opened := e.core.WindowFull(); opened != nil {
		select {
		case <-opened:
		case <-giveUp:
		case <-e.ctx.Done():
		}
	}
	return func() { <-e.turn }
}
