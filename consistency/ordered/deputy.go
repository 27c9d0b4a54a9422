package ordered

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/internal/report/failure"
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

// noQuorum returns why no quorum responds: an error with [failure.DiskHangs] if this member's disk is stalled, or if too few voters
// remain without those that have announced a slow disk. Otherwise it returns [group.ErrNoQuorum].
func (e *Engine) noQuorum() error {
	if err := e.o.Disk.Stalled(); errors.Is(err, failure.DiskHangs) {
		return err
	}
	st := e.Status()
	var slow []string
	for _, m := range st.Members {
		if announced, _ := e.cluster.Member(m.ID); m.Voter && announced.DiskSlow {
			slow = append(slow, m.Name)
		}
	}
	if len(slow) == 0 || st.Voters-len(slow) > st.Voters/2 {
		return group.ErrNoQuorum
	}
	slices.Sort(slow)
	return fmt.Errorf("%w, or is slow, at %s", failure.DiskHangs, strings.Join(slow, ", "))
}
