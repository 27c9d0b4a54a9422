package env

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/internal/report/loss"
)

var (
	tlsDaysDesc = prometheus.NewDesc("attune_tls_expiry_days", "Days until the certificates of a file expire; negative once they have.", []string{"file"}, nil)
	tlsLifeDesc = prometheus.NewDesc("attune_tls_lifetime_days", "Days for which the certificate of attune_tls_expiry_days was issued.", []string{"file"}, nil)
	tlsOKDesc   = prometheus.NewDesc("attune_tls_files_ok", "1 if the newest TLS files are in use and their certificate is valid now.", []string{"certificate", "ca"}, nil)
	tracesDesc  = prometheus.NewDesc("attune_traces_total", "Traces for the collector at trace-endpoint, sent or dropped.", []string{"result"}, nil)
	lossDesc    = prometheus.NewDesc("attune_data_loss_events_total", "Events in which acknowledged writes may have been lost, by cause.", []string{"cause"}, nil)
	logDropDesc = prometheus.NewDesc("attune_log_dropped_total", "Log lines that log-sample suppressed, or that the reader of the log did not take.", nil, nil)
)

// Collect collects the metrics of certificates, traces and the log.
func (e *Env) Collect(s *telemetry.Scrape) {
	s.Count(tracesDesc, float64(e.Tracing.Counts.Sent.Load()), "sent")
	s.Count(tracesDesc, float64(e.Tracing.Counts.Dropped.Load()), "dropped")
	s.Count(logDropDesc, float64(e.droppedLines()))
	e.losses.Each(func(cause loss.Cause, reports uint64) { s.Count(lossDesc, float64(reports), string(cause)) })
	e.Certificates.collect(s)
}

// droppedLines returns the number of lines that are missing from the log.
func (e *Env) droppedLines() uint64 {
	lines := e.logSample.dropped.Load()
	if e.unwritten != nil {
		lines += e.unwritten.Load()
	}
	return lines
}

// collect collects how long certificates remain valid, and whether the newest files are in use.
func (c *Certificates) collect(s *telemetry.Scrape) {
	inUse := c.inUse()
	for names, f := range inUse {
		s.Flag(tlsOKDesc, f.Err() == nil, names.Cert, names.CA)
	}
	for file, v := range validityOf(inUse) {
		s.Gauge(tlsDaysDesc, time.Until(v.Until).Hours()/24, file)
		s.Gauge(tlsLifeDesc, v.Lifetime().Hours()/24, file)
	}
	if f := c.gossipKeys.Load(); f != nil {
		s.Flag(tlsOKDesc, f.Err() == nil, c.cfg.GossipKeyFile, "")
	}
}
