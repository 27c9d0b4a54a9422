package proxy

import (
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/internal/report/usage"
)

// latencies is a histogram with the buckets of a controller's. Bucket i counts latencies below 2^i microseconds, and the last
// one all longer latencies. Unlike a histogram of package prometheus, it counts all commands of a round in one step.
type latencies struct {
	buckets [usage.Buckets]atomic.Uint64
	sum     atomic.Uint64 // microseconds
}

// add counts commands that have each taken the given time.
func (l *latencies) add(commands int, took time.Duration) {
	micros := uint64(took.Microseconds())
	l.buckets[min(bits.Len64(micros), len(l.buckets)-1)].Add(uint64(commands))
	l.sum.Add(micros * uint64(commands))
}

func (l *latencies) metric(d *prometheus.Desc, label string) prometheus.Metric {
	upTo, total := make(map[float64]uint64), uint64(0)
	for i := range l.buckets {
		total += l.buckets[i].Load()
		if i < len(l.buckets)-1 {
			upTo[float64(uint64(1)<<i)/1e6] = total
		}
	}
	return prometheus.MustNewConstHistogram(d, total, float64(l.sum.Load())/1e6, upTo, label)
}
