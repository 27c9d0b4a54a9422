package ordered

import (
	"sync"
	"time"

	"github.com/attunekv/attune/consistency/ordered/group"
)

// deputyEvery is how often the deputy looks at a write of the log.
const deputyEvery = 25 * time.Millisecond

// deputy keeps the deadlines of requests while the loop waits for the disk. Leaving each write to another goroutine
// would do that, too, at the price of two switches of goroutines per turn.
type deputy struct {
	act func() // called only during a write, which does not end before act has returned

	mu      sync.Mutex // guards the rest
	timer   *time.Timer
	armed   bool
	writing bool
	slow    bool // the timer has fired during this write
}

// setWriting is [group.Config.Writing].
func (d *deputy) setWriting(writing bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.writing, d.slow = writing, false
	switch {
	case !writing || d.armed:
		return
	case d.timer == nil:
		d.timer = time.AfterFunc(deputyEvery, d.check)
	default:
		d.timer.Reset(deputyEvery)
	}
	d.armed = true
}

func (d *deputy) check() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.writing {
		d.armed = false
		return
	}
	if d.slow {
		d.act()
	}
	d.slow = true
	d.timer.Reset(deputyEvery)
}

// whileWriting is [deputy.act].
func (e *Engine) whileWriting() {
	e.core.WhileWriting(time.Since(e.start), e.loop.takeRequests())
	if st := e.Status(); st.Leader != "" && e.o.Disk.Stalled() != nil {
		// The peers have gone on without this member. Above all, it must not plan the map of shards as if they were dead.
		st.Leader = ""
		if st.Role == "leader" {
			st.Role = "follower"
		}
		e.status.Store(&st)
	}
}

// diskRefusal returns why the disk keeps a request from ever completing, or nil. Sequential reads need no log.
func (e *Engine) diskRefusal(kind group.Kind) error {
	if kind == group.Anchor || kind == group.Seen {
		return nil
	}
	return e.o.Disk.Stalled()
}
