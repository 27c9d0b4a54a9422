package kvadapter

import (
	"context"
	"fmt"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// downAfter is the number of failures in a row after which a server counts as down.
	downAfter = 3
	// probeEvery is the interval of probes to a server that is down.
	probeEvery = 100 * time.Millisecond
)

// serverState is the health and the counters of a server of memcached or Valkey.
//
// It rejects calls to a server that is down. A server that hangs (stopped, swapping, its host gone) costs each
// caller the whole timeout, and a server that refuses connections costs a name lookup and a dial. So after
// downAfter failures in a row calls fail at once, until the server responds to a probe.
type serverState struct {
	addr  string
	probe func() error // returns nil if the server answers
	tasks tasks

	failures    atomic.Int64          // consecutive failed calls
	last        atomic.Int64          // when the last call was answered, unix nanoseconds
	down        atomic.Pointer[error] // why the server is down; nil while it is up
	unreachable atomic.Bool           // see SetUnreachable

	mu    sync.Mutex // guards watch, and changes of down
	watch func(addr string, why error)

	latency  serverLatency // of calls that were made
	gets     atomic.Int64  // keys asked for
	hits     atomic.Int64  // records found
	foreign  atomic.Int64  // items found that are not attune records
	puts     atomic.Int64  // requests
	deletes  atomic.Int64  // requests
	renewals atomic.Int64  // requests
	errors   atomic.Int64  // calls that failed, timeouts included
}

// open prepares s. Its owner closes s.Tasks.
func (s *serverState) open(addr string, probe func() error) {
	s.addr, s.probe = addr, probe
	s.tasks.open()
}

// IsDown reports whether calls fail at once.
func (s *serverState) IsDown() bool { return s.down.Load() != nil }

// SetUnreachable records whether the last request for statistics got no connection or no answer. That shows in Status,
// but calls are still tried.
func (s *serverState) SetUnreachable(is bool) { s.unreachable.Store(is) }

// AddLatency records n calls that each took that long.
func (s *serverState) AddLatency(n int, took time.Duration) { s.latency.add(n, took) }

// rejectIfDown returns nil if the server is up. Otherwise it counts n failed calls, and returns their error.
func (s *serverState) rejectIfDown(n int) error {
	why := s.down.Load()
	if why == nil {
		return nil
	}
	s.errors.Add(int64(n))
	return fmt.Errorf("%w; trying again every %v", *why, probeEvery)
}

// answered records a response.
func (s *serverState) answered(at time.Time) {
	s.last.Store(at.UnixNano())
	if s.failures.Load() != 0 {
		s.failures.Store(0)
	}
}

// answeredSince reports whether the server has responded after a time.
func (s *serverState) answeredSince(at time.Time) bool { return s.last.Load() > at.UnixNano() }

// failed records n calls without a response, or with an invalid one.
func (s *serverState) failed(n int, why error) {
	if s.failures.Add(int64(n)) < downAfter || s.down.Load() != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down.Load() == nil && s.tasks.start(s.awaitUp) {
		s.down.Store(&why)
		s.report(why)
	}
}

// MarkDown records a failure after which the server counts as down at once.
func (s *serverState) MarkDown(why error) { s.failed(downAfter, why) }

// awaitUp probes the server until it responds, or ctx ends.
func (s *serverState) awaitUp(ctx context.Context) {
	ticks := time.NewTicker(probeEvery)
	defer ticks.Stop()
	for up := false; !up; up = s.probe() == nil {
		select {
		case <-ctx.Done():
			return
		case <-ticks.C:
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures.Store(0)
	s.unreachable.Store(false)
	s.down.Store(nil)
	s.report(nil)
}

// report calls the function that watchWith registered. The caller holds mu.
func (s *serverState) report(why error) {
	if s.watch != nil {
		s.watch(s.addr, why)
	}
}

// watchWith registers the function of [Fleet.Watch], which may be nil.
func (s *serverState) watchWith(fn func(addr string, why error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watch = fn
}

// unavailable returns an ErrUnavailable that names the server.
func (s *serverState) unavailable(why string) error {
	return fmt.Errorf("backend %s: %w: %s", s.addr, ErrUnavailable, why)
}

// status returns what kvadapter.Fleet.Servers reports.
func (s *serverState) status() Server {
	return Server{Addr: s.addr, Down: s.down.Load() != nil || s.unreachable.Load(), Errors: s.errors.Load(), Latency: s.latency.snapshot()}
}

// stats returns the statistics of server number i, including own, which are specific to its kind of backend.
func (s *serverState) stats(i int, own ...Stat) []Stat {
	down := int64(0)
	if s.down.Load() != nil {
		down = 1
	}
	all := []Stat{
		{Name: "gets", Value: s.gets.Load()},
		{Name: "hits", Value: s.hits.Load()},
		{Name: "foreign", Value: s.foreign.Load()},
		{Name: "puts", Value: s.puts.Load()},
		{Name: "deletes", Value: s.deletes.Load()},
		{Name: "renewals", Value: s.renewals.Load()},
		{Name: "errors", Value: s.errors.Load()},
	}
	all = append(all, own...)
	all = append(all, Stat{Name: "down", Value: down}, Stat{Name: "wait_us", Value: time.Duration(s.latency.sum.Load()).Microseconds()})
	for n := range all {
		all[n].Name = fmt.Sprintf("server_%d_%s", i, all[n].Name)
	}
	return all
}

// serverLatency is a histogram of the duration of calls.
type serverLatency struct {
	buckets [LatencyBuckets]atomic.Uint64
	sum     atomic.Int64 // nanoseconds
}

func (l *serverLatency) add(n int, took time.Duration) {
	us := uint64(max(took, 0) / time.Microsecond)
	l.buckets[min(bits.Len64(us), LatencyBuckets-1)].Add(uint64(n))
	l.sum.Add(int64(n) * int64(took))
}

func (l *serverLatency) snapshot() (out Latency) {
	for i := range l.buckets {
		out.Buckets[i] = l.buckets[i].Load()
	}
	out.Sum = time.Duration(l.sum.Load())
	return out
}
