package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/controller/telemetry"
)

var (
	connsDesc    = prometheus.NewDesc("attune_connections", "Client connections.", nil, nil)
	connsMaxDesc = prometheus.NewDesc("attune_connections_limit", "Maximum number of client connections.", nil, nil)
	connsAllDesc = prometheus.NewDesc("attune_connections_total", "Client connections accepted.", nil, nil)
	connsNoDesc  = prometheus.NewDesc("attune_connections_rejected_total", "Client connections rejected because of the limit.", nil, nil)
	batchedDesc  = prometheus.NewDesc("attune_socket_calls_batched", "1 if the socket calls of many clients are made together. 0 where the system refuses that, as with gVisor or a used up fs.aio-max-nr: commands then cost more CPU.", nil, nil)
	shakesDesc   = prometheus.NewDesc("attune_tls_handshakes_total", "TLS handshakes of clients: full, resumed (cheaper) or failed.", []string{"result"}, nil)
	borrowedDesc = prometheus.NewDesc("attune_batch_memory_bytes", "Memory that connections have borrowed for long batches, and for replies that are not read yet.", nil, nil)
)

// Collect collects the metrics of commands, connections and logins.
func (srv *Server) Collect(s *telemetry.Scrape) {
	srv.sessions.Collect(s)
	srv.logins.Collect(s)
	s.Gauge(connsDesc, float64(srv.counts.open.count()))
	s.Gauge(connsMaxDesc, float64(srv.env.InUse().MaxConns))
	s.Count(connsAllDesc, float64(srv.counts.accepted.Load()))
	s.Count(connsNoDesc, float64(srv.counts.rejected.Load()))
	s.Gauge(borrowedDesc, float64(srv.env.Budget.Replies.Used()))
	srv.env.Admission.Collect(s)
	if b := srv.batched.Load(); b != 0 {
		s.Flag(batchedDesc, b == batched)
	}
	s.Count(shakesDesc, float64(srv.handshakes.full.Load()), "full")
	s.Count(shakesDesc, float64(srv.handshakes.resumed.Load()), "resumed")
	s.Count(shakesDesc, float64(srv.handshakes.failed.Load()), "failed")
}
