package telemetry

import (
	"fmt"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// Scrape receives the metrics of one scrape. Labels contain names of peers, directories and servers, which may be
// invalid UTF-8 or duplicates. Prometheus would then reject all metrics, so Scrape replaces invalid bytes and drops
// duplicates.
type Scrape struct {
	out  chan<- prometheus.Metric
	seen map[string]bool
}

// NewScrape returns a Scrape that sends its metrics to out.
func NewScrape(out chan<- prometheus.Metric) *Scrape {
	return &Scrape{out: out, seen: make(map[string]bool)}
}

// add adds the metric with these labels, unless the scrape already has it.
func (s *Scrape) add(d *prometheus.Desc, labels []string, metric func(labels []string) prometheus.Metric) {
	valid := make([]string, len(labels))
	for i, l := range labels {
		valid[i] = strings.ToValidUTF8(l, "\uFFFD")
	}
	if key := fmt.Sprintf("%p%q", d, valid); !s.seen[key] {
		s.seen[key] = true
		s.out <- metric(valid)
	}
}

// Count adds a counter.
func (s *Scrape) Count(d *prometheus.Desc, v float64, labels ...string) {
	s.add(d, labels, func(labels []string) prometheus.Metric {
		return prometheus.MustNewConstMetric(d, prometheus.CounterValue, v, labels...)
	})
}

// Gauge adds a gauge.
func (s *Scrape) Gauge(d *prometheus.Desc, v float64, labels ...string) {
	s.add(d, labels, func(labels []string) prometheus.Metric {
		return prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	})
}

// Flag adds a gauge that is 1 if v is true, or else 0.
func (s *Scrape) Flag(d *prometheus.Desc, v bool, labels ...string) {
	if v {
		s.Gauge(d, 1, labels...)
	} else {
		s.Gauge(d, 0, labels...)
	}
}

// Histogram adds a histogram of latencies; sum is in seconds.
func (s *Scrape) Histogram(d *prometheus.Desc, perBucket *Latencies, sum float64, label string) {
	buckets := make(map[float64]uint64, len(perBucket)-1)
	var total uint64
	for b, count := range perBucket {
		total += count
		if b < len(perBucket)-1 {
			buckets[float64(uint64(1)<<b)/1e6] = total
		}
	}
	s.add(d, []string{label}, func(labels []string) prometheus.Metric {
		return prometheus.MustNewConstHistogram(d, total, sum, buckets, labels...)
	})
}
