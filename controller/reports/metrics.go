package reports

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/internal/report/usage"
)

var (
	proxiesDesc  = prometheus.NewDesc("attune_application_proxies", "Proxies of an application that have reported to this controller in the last 15 seconds.", []string{"application"}, nil)
	commandsDesc = prometheus.NewDesc("attune_application_commands_total", "Commands that the proxies of an application have reported to this controller. A text multi-get counts once.", []string{"application"}, nil)
	failedDesc   = prometheus.NewDesc("attune_application_failed_commands_total", "Reported commands that have failed in spite of all attempts of their proxy.", []string{"application"}, nil)
	keysDesc     = prometheus.NewDesc("attune_application_gets_total", "Keys that the reported commands have read, by result: hit or miss. A read that has failed counts as a miss.", []string{"application", "result"}, nil)
	durationDesc = prometheus.NewDesc("attune_application_command_duration_seconds", "Time that the reported commands have taken at their proxies, with the network and all attempts. Cached reads are left out.", []string{"application"}, nil)
	owedDesc     = prometheus.NewDesc("attune_application_removals_pending", "Keys of failed writes whose old value the proxies of attune_application_proxies have yet to remove.", []string{"application"}, nil)
	memoryDesc   = prometheus.NewDesc("attune_application_memory_bytes", "Estimated memory of an application's items in the whole cluster, with each item counted once. Take the maximum of the controllers, not the sum. It is renewed once a minute, and absent with disable-top.", []string{"application"}, nil)
)

// Collect collects the metrics of the applications. memory has the bytes of their items, as far as these are known.
func (s *Store) Collect(scrape *telemetry.Scrape, memory map[string]int64, now time.Time) {
	for _, a := range s.summarize(now) {
		scrape.Gauge(proxiesDesc, float64(a.proxies), a.name)
		scrape.Gauge(owedDesc, float64(a.owed), a.name)
		scrape.Count(commandsDesc, float64(a.total.Commands), a.name)
		scrape.Count(failedDesc, float64(a.total.Failed), a.name)
		scrape.Count(keysDesc, float64(a.total.Hits), a.name, "hit")
		scrape.Count(keysDesc, float64(a.total.Misses), a.name, "miss")
		scrape.Histogram(durationDesc, (*telemetry.Latencies)(&a.total.Latencies), float64(a.total.Took)/1e6, a.name)
		if bytes, known := memory[a.name]; known {
			scrape.Gauge(memoryDesc, float64(bytes), a.name)
		}
	}
}

// summary has the metrics of an application. A scrape may block, so it gets a copy, and does not hold the lock for which reports wait.
type summary struct {
	name    string
	proxies int
	owed    uint64
	total   usage.Counts
}

func (s *Store) summarize(now time.Time) (all []summary) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(now)
	for name, a := range s.applications {
		sum := summary{name: name, total: a.total}
		for _, p := range a.proxies {
			if p.age(now) < Recent {
				sum.proxies++
				sum.owed += p.state.Owed
			}
		}
		all = append(all, sum)
	}
	return all
}
