package gossip

import (
	"time"

	"github.com/attunekv/attune"
)

// Bulk writes wait for room in the core's window, in the order of their arrival. In any other order some would run
// out of time, and exceed the window.

// lightValue is the size up to which a single write is no bulk write, in bytes. Such writes are too slow to outrun
// replication, and must not wait for the bulk writes of others.
const lightValue = 2 << 10

// queues reports whether ops have to call awaitTurn.
func (e *Engine) queues(ops []attune.Op) bool {
	light := len(ops) == 1 && len(ops[0].Value) <= lightValue
	if light || e.alone() {
		return false
	}
	return len(e.turn) > 0 || e.core.WindowFull() != nil
}

// awaitTurn waits until c is the oldest bulk write that waits, and the window has room; but it leaves c a fifth of
// its time. The next write goes on when endTurn is called, and should find c's bytes in the window then.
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
