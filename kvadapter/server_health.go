package kvadapter

import (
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

// serverHealth rejects calls to a server that is down. One that hangs (stopped, swapping,
// its host gone) costs each caller the whole timeout, and one that refuses connections a
// name lookup and a dial. So after downAfter failures in a row calls fail at once, until the
// server responds to a probe.
type serverHealth struct {
	ask      func() error          // a probe: nil if the server answers
	failures atomic.Int64          // calls in a row
	last     atomic.Int64          // when a call was answered, unix nanoseconds
	down     atomic.Pointer[error] // why calls are not made; nil while they are

	mu      sync.Mutex // guards what follows, and changes of down
	watch   func(why error)
	closing chan struct{} // closed by close
	probing sync.WaitGroup
}

// failed records n calls without a response, or with an invalid one.
func (h *serverHealth) failed(n int, why error) {
	if h.failures.Add(int64(n)) < downAfter || h.down.Load() != nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	select {
	case <-h.closing:
		return
	default:
	}
	if h.down.Load() == nil {
		h.turn(why)
		h.probing.Go(h.probe)
	}
}

// since reports whether the server has responded after a time.
func (h *serverHealth) since(at time.Time) bool { return h.last.Load() > at.UnixNano() }

// answered records a response.
func (h *serverHealth) answered(at time.Time) {
	h.last.Store(at.UnixNano())
	if h.failures.Load() != 0 {
		h.failures.Store(0)
	}
}

// turn marks the server as down, or as up if why is nil. The caller holds mu.
func (h *serverHealth) turn(why error) {
	if why == nil {
		h.failures.Store(0)
		h.down.Store(nil)
	} else {
		h.down.Store(&why)
	}
	if h.watch != nil {
		h.watch(why)
	}
}

// probe runs until the server responds.
func (h *serverHealth) probe() {
	ticks := time.NewTicker(probeEvery)
	defer ticks.Stop()
	for {
		select {
		case <-h.closing:
			return
		case <-ticks.C:
		}
		if h.ask() == nil {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.turn(nil)
			return
		}
	}
}

// watchWith registers fn, which is called when the server goes down, with the reason, and with
// nil when it is up again.
func (h *serverHealth) watchWith(fn func(why error)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.watch = fn
}

// close stops probing. It waits for a probe in progress.
func (h *serverHealth) close() {
	h.mu.Lock()
	select {
	case <-h.closing:
	default:
		close(h.closing)
	}
	h.mu.Unlock()
	h.probing.Wait()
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
