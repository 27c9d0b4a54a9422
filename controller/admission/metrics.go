package admission

import (
	"math/bits"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/internal/resource/pressure"
)

var (
	waitDesc    = prometheus.NewDesc("attune_admission_wait_seconds", "Time for which batches of commands have waited under overload, by what they waited for.", []string{"reason"}, nil)
	waitingDesc = prometheus.NewDesc("attune_connections_waiting", "Connections and requests that wait for memory, or because too many writes are in progress.", nil, nil)
)

// waits is a histogram of the waits that have ended.
type waits struct {
	buckets telemetry.Latencies
	seconds float64 // their sum; thousands of waiting connections would overflow a Duration within weeks
}

func (w *waits) add(took time.Duration) {
	took = max(took, 0) // each event loop has its own reading of the clock
	w.buckets[min(bits.Len64(uint64(took.Microseconds())), len(w.buckets)-1)]++
	w.seconds += took.Seconds()
}

// Collect collects the metrics of waiting.
func (a *Admission) Collect(s *telemetry.Scrape) {
	a.mu.Lock()
	history := a.history
	a.mu.Unlock()
	for reason := range pressure.Reasons {
		s.Histogram(waitDesc, &history[reason].buckets, history[reason].seconds, reason.String())
	}
	s.Gauge(waitingDesc, float64(a.Waiting()))
}
