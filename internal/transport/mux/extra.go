package mux

import (
	"time"

	"github.com/attunekv/attune/internal/transport/protonum"
)

// A proxy of release 0.10.0 knows no allowances, but it sends what a stream expects. So each of its streams that fills its small
// window gets an extra one from the reserves, and goes on expecting so many bytes.

const (
	// pipelineExtra is the extra window for small writes, in bytes. A proxy sends about half as much of a pipeline at once.
	pipelineExtra = 128 << 10
	// extraIdle is the time without need after which an extra window is withdrawn.
	extraIdle = 10 * time.Second
)

// extraWindow is what a stream may receive beyond its small window. The mutex of the trunk guards it.
type extraWindow struct {
	size     int // reserved bytes
	largest  int // its greatest size so far; a withdrawal cannot stop the bytes in transit
	neededAt time.Time
	lapse    *time.Timer // runs while size is not 0
}

func (t *Trunk) needsExtraWindows() bool {
	return !t.hasDialed() && t.peerProtocol < protonum.Allowances
}

// widenLocked gives s an extra window of so many bytes, as far as the share of its trunk allows.
func (s *Stream) widenLocked(size int) {
	l, w := &s.trunk.lender, &s.extra
	w.neededAt = time.Now()
	more := min(min(size, wideWindow-smallWindow)-w.size, l.share())
	if more < smallWindow || s.err != nil || !l.reserve(more) {
		return
	}
	if w.size == 0 {
		w.lapse = time.AfterFunc(extraIdle, s.withdrawUnlessNeeded)
	}
	l.unread += more
	w.size += more
	w.largest = max(w.largest, w.size)
}

// advanceExtraLocked moves the extra window past the bytes that were read.
func (s *Stream) advanceExtraLocked() {
	if s.in.size+s.expecting < s.extra.size {
		s.expectLocked(s.extra.size + smallWindow)
	}
}

func (s *Stream) withdrawUnlessNeeded() {
	t := s.trunk
	t.mu.Lock()
	defer t.mu.Unlock()
	switch idle := time.Since(s.extra.neededAt); {
	case s.extra.size == 0 || s.err != nil: // Close releases it
	case idle < extraIdle:
		s.extra.lapse.Reset(extraIdle - idle)
	case s.in.size > smallWindow:
		s.extra.lapse.Reset(extraIdle)
	default:
		s.expecting = 0
		t.main.addHeaderLocked(header{stream: s.id, credit: s.read, flags: expects})
		s.releaseExtraLocked()
	}
}

func (s *Stream) releaseExtraLocked() {
	if s.extra.size > 0 {
		s.extra.lapse.Stop()
		s.trunk.lender.release(s.extra.size)
		s.extra.size = 0
	}
}
