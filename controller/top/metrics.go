package top

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/controller/telemetry"
)

var (
	getsDesc      = prometheus.NewDesc("attune_keyspace_gets_total", "Keys that clients of this controller have read, by keyspace and result: hit or miss. Absent with disable-top.", []string{"keyspace", "result"}, nil)
	evictionsDesc = prometheus.NewDesc("attune_keyspace_evictions_total", "Items of a keyspace that were evicted from the replicas on this controller.", []string{"keyspace"}, nil)
)

// Collect collects the metrics of the keyspaces, unless sampling is off.
func (m *Monitor) Collect(scrape *telemetry.Scrape) {
	s := m.sampler.Load()
	if s == nil {
		return
	}
	s.measure(time.Now())
	for _, sp := range *s.spaces.Load() {
		gets := sp.gets()
		scrape.Count(getsDesc, float64(gets.hits), sp.prefix, "hit")
		scrape.Count(getsDesc, float64(gets.misses), sp.prefix, "miss")
		scrape.Count(evictionsDesc, float64(sp.evictions.Load()), sp.prefix)
	}
}
