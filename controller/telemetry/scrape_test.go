package telemetry

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestScrapeHasNothingTwice(t *testing.T) {
	out := make(chan prometheus.Metric, 10)
	s := NewScrape(out)
	aliveDesc := prometheus.NewDesc("alive", "", []string{"peer"}, nil)
	peerBytesDesc := prometheus.NewDesc("bytes", "", []string{"peer", "class"}, nil)
	serverDesc := prometheus.NewDesc("duration", "", []string{"server"}, nil)
	s.Gauge(aliveDesc, 1, "n1")
	s.Gauge(aliveDesc, 0, "n1")
	s.Gauge(aliveDesc, 1, "n\xff")
	s.Gauge(aliveDesc, 1, "n\xfe")
	s.Count(peerBytesDesc, 1, "a", "b c")
	s.Count(peerBytesDesc, 1, "a b", "c")
	s.Histogram(serverDesc, &Latencies{1, 2}, 3, "\xff")
	s.Histogram(serverDesc, &Latencies{1, 2}, 3, "\xff")
	if len(out) != 5 {
		t.Errorf("%d metrics, want 5", len(out))
	}
}
