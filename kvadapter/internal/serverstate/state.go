package serverstate

import (
	"context"
	"fmt"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/kvadapter/internal/base"
)

const (
	// downAfter is the number of failures in a row after which a server counts as down.
	downAfter = 3
	// probeEvery is the interval of probes to a server that is down.
	probeEvery = 100 * time.Millisecond
)

// State is the health and the counters of a server of memcached or Valkey.
//
// It rejects calls to a server that is down. A server that hangs (stopped, swapping, its host gone) costs each
// caller the whole timeout, and a server that refuses connections costs a name lookup and a dial. So after
// downAfter failures in a row calls fail at once, until the server responds to a probe.
type State struct {
	Addr  string
	probe func() error // returns nil if the server answers
	Tasks Tasks

	failures    atomic.Int64          // consecutive failed calls
	last        atomic.Int64          // when the last call was answered, unix nanoseconds
	down        atomic.Pointer[error] // why the server is down; nil while it is up
	unreachable atomic.Bool           // see SetUnreachable
	seeking     atomic.Bool           // an unreachable server is being probed

	mu    sync.Mutex // guards watch, and changes of down
	watch func(addr string, why error)

	latency  serverLatency // of calls that were made
	Gets     atomic.Int64  // keys asked for
	Hits     atomic.Int64  // records found
	Foreign  atomic.Int64  // items found that are not attune records
	Puts     atomic.Int64  // requests
	Deletes  atomic.Int64  // requests
	Renewals atomic.Int64  // requests
	Errors   atomic.Int64  // calls that failed, timeouts included
}

// Open prepares s. Its owner closes s.Tasks.
func (s *State) Open(addr string, probe func() error) {
	s.Addr, s.probe = addr, probe
	s.Tasks.open()
}

// IsDown reports whether calls fail at once.
func (s *State) IsDown() bool { return s.down.Load() != nil }

// SetUnreachable records whether the last request for statistics got no connection or no answer. That shows in Status,
// but calls are still tried. A probe ends that state too, as a controller without replicas requests no statistics.
func (s *State) SetUnreachable(is bool) {
	s.unreachable.Store(is)
	if is {
		s.Tasks.Run(&s.seeking, func(ctx context.Context) {
			if s.awaitAnswer(ctx) {
				s.unreachable.Store(false)
			}
		})
	}
}

// AddLatency records n calls that each took that long.
func (s *State) AddLatency(n int, took time.Duration) { s.latency.add(n, took) }

// RejectIfDown returns nil if the server is up. Otherwise it counts n failed calls, and returns their error.
func (s *State) RejectIfDown(n int) error {
	why := s.down.Load()
	if why == nil {
		return nil
	}
	s.Errors.Add(int64(n))
	return fmt.Errorf("%w; trying again every %v", *why, probeEvery)
}

// Answered records a response.
func (s *State) Answered(at time.Time) {
	s.last.Store(at.UnixNano())
	if s.failures.Load() != 0 {
		s.failures.Store(0)
	}
}

// AnsweredSince reports whether the server has responded after a time.
func (s *State) AnsweredSince(at time.Time) bool { return s.last.Load() > at.UnixNano() }

// Failed records n calls without a response, or with an invalid one.
func (s *State) Failed(n int, why error) {
	if s.failures.Add(int64(n)) < downAfter || s.down.Load() != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down.Load() == nil && s.Tasks.Start(s.awaitUp) {
		s.down.Store(&why)
		s.report(why)
	}
}

// MarkDown records a failure after which the server counts as down at once.
func (s *State) MarkDown(why error) { s.Failed(downAfter, why) }

// awaitAnswer probes the server until it responds. It returns false if ctx ends first.
func (s *State) awaitAnswer(ctx context.Context) bool {
	ticks := time.NewTicker(probeEvery)
	defer ticks.Stop()
	for up := false; !up; up = s.probe() == nil {
		select {
		case <-ctx.Done():
			return false
		case <-ticks.C:
		}
	}
	return true
}

// awaitUp lets the server count as up again once it responds.
func (s *State) awaitUp(ctx context.Context) {
	if !s.awaitAnswer(ctx) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures.Store(0)
	s.unreachable.Store(false)
	s.down.Store(nil)
	s.report(nil)
}

// report calls the function that WatchWith registered. The caller holds mu.
func (s *State) report(why error) {
	if s.watch != nil {
		s.watch(s.Addr, why)
	}
}

// WatchWith registers the function of kvadapter.Fleet.Watch, which may be nil.
func (s *State) WatchWith(fn func(addr string, why error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watch = fn
}

// Unavailable returns an ErrUnavailable that names the server.
func (s *State) Unavailable(why string) error {
	return fmt.Errorf("backend %s: %w: %s", s.Addr, base.ErrUnavailable, why)
}

// Status returns what kvadapter.Fleet.Servers reports.
func (s *State) Status() base.Server {
	return base.Server{Addr: s.Addr, Down: s.down.Load() != nil || s.unreachable.Load(), Errors: s.Errors.Load(), Latency: s.latency.snapshot()}
}

// Stats returns the statistics of server number i, including own, which are specific to its kind of backend.
func (s *State) Stats(i int, own ...base.Stat) []base.Stat {
	down := int64(0)
	if s.down.Load() != nil {
		down = 1
	}
	all := []base.Stat{
		{Name: "gets", Value: s.Gets.Load()},
		{Name: "hits", Value: s.Hits.Load()},
		{Name: "foreign", Value: s.Foreign.Load()},
		{Name: "puts", Value: s.Puts.Load()},
		{Name: "deletes", Value: s.Deletes.Load()},
		{Name: "renewals", Value: s.Renewals.Load()},
		{Name: "errors", Value: s.Errors.Load()},
	}
	all = append(all, own...)
	all = append(all, base.Stat{Name: "down", Value: down}, base.Stat{Name: "wait_us", Value: time.Duration(s.latency.sum.Load()).Microseconds()})
	for n := range all {
		all[n].Name = fmt.Sprintf("server_%d_%s", i, all[n].Name)
	}
	return all
}

// serverLatency is a histogram of the duration of calls.
type serverLatency struct {
	buckets [base.LatencyBuckets]atomic.Uint64
	sum     atomic.Int64 // nanoseconds
}

func (l *serverLatency) add(n int, took time.Duration) {
	us := uint64(max(took, 0) / time.Microsecond)
	l.buckets[min(bits.Len64(us), base.LatencyBuckets-1)].Add(uint64(n))
	l.sum.Add(int64(n) * int64(took))
}

func (l *serverLatency) snapshot() (out base.Latency) {
	for i := range l.buckets {
		out.Buckets[i] = l.buckets[i].Load()
	}
	out.Sum = time.Duration(l.sum.Load())
	return out
}
