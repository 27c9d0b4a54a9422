package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/controller/telemetry"
)

// series maps each counter to its metric and label values.
var series = [numCounters]struct {
	desc   *prometheus.Desc
	labels []string
}{
	CmdGet:        {commandsDesc, []string{"get"}},
	CmdSet:        {commandsDesc, []string{"set"}},
	CmdTouch:      {commandsDesc, []string{"touch"}},
	CmdFlush:      {commandsDesc, []string{"flush_all"}},
	CmdMeta:       {commandsDesc, []string{"meta"}},
	GetHits:       {resultsDesc, []string{"get", "hit"}},
	GetMisses:     {resultsDesc, []string{"get", "miss"}},
	GetExpired:    {resultsDesc, []string{"get", "expired"}},
	DeleteHits:    {resultsDesc, []string{"delete", "hit"}},
	DeleteMisses:  {resultsDesc, []string{"delete", "miss"}},
	IncrHits:      {resultsDesc, []string{"incr", "hit"}},
	IncrMisses:    {resultsDesc, []string{"incr", "miss"}},
	DecrHits:      {resultsDesc, []string{"decr", "hit"}},
	DecrMisses:    {resultsDesc, []string{"decr", "miss"}},
	CASHits:       {resultsDesc, []string{"cas", "hit"}},
	CASMisses:     {resultsDesc, []string{"cas", "miss"}},
	CASBadval:     {resultsDesc, []string{"cas", "badval"}},
	TouchHits:     {resultsDesc, []string{"touch", "hit"}},
	TouchMisses:   {resultsDesc, []string{"touch", "miss"}},
	StoreTooLarge: {refusedDesc, []string{"too_large"}},
	StoreNoMemory: {refusedDesc, []string{"no_memory"}},
	BackendErrors: {failedDesc, nil},
	FailedAsMiss:  {asMissDesc, nil},
	BytesRead:     {bytesDesc, []string{"in"}},
	BytesWritten:  {bytesDesc, []string{"out"}},
}

var (
	commandsDesc = prometheus.NewDesc("attune_commands_total", "Commands executed; meta counts meta commands, which are also counted by their kind.", []string{"command"}, nil)
	resultsDesc  = prometheus.NewDesc("attune_results_total", "Results of commands; expired reads are also misses.", []string{"command", "result"}, nil)
	refusedDesc  = prometheus.NewDesc("attune_stores_refused_total", "Values rejected, by reason.", []string{"reason"}, nil)
	failedDesc   = prometheus.NewDesc("attune_failed_total", "Commands that ended in SERVER_ERROR because the cluster or the backend failed.", nil, nil)
	asMissDesc   = prometheus.NewDesc("attune_failed_as_miss_total", "Keys of binary and meta multi-gets that failed or were denied, and look like misses to the client.", nil, nil)
	bytesDesc    = prometheus.NewDesc("attune_client_bytes_total", "Bytes exchanged with clients.", []string{"direction"}, nil)
	durationDesc = prometheus.NewDesc("attune_command_duration_seconds", "Time from the last byte of a command to the write of its reply.", []string{"verb"}, nil)
	connsDesc    = prometheus.NewDesc("attune_connections", "Client connections.", nil, nil)
	connsMaxDesc = prometheus.NewDesc("attune_connections_limit", "Maximum number of client connections.", nil, nil)
	connsAllDesc = prometheus.NewDesc("attune_connections_total", "Client connections accepted.", nil, nil)
	connsNoDesc  = prometheus.NewDesc("attune_connections_rejected_total", "Client connections rejected because of the limit.", nil, nil)
	batchedDesc  = prometheus.NewDesc("attune_socket_calls_batched", "1 if the socket calls of many clients are made together. 0 where the system refuses that, as with gVisor or a used up fs.aio-max-nr: commands then cost more CPU.", nil, nil)
	shakesDesc   = prometheus.NewDesc("attune_tls_handshakes_total", "TLS handshakes of clients: full, resumed (cheaper) or failed.", []string{"result"}, nil)
	loginsDesc   = prometheus.NewDesc("attune_logins_total", "Logins of clients, accepted and rejected.", []string{"result"}, nil)
	failingDesc  = prometheus.NewDesc("attune_failing_login_machines", "Machines from which the logins of a user keep failing; absent if there are none.", []string{"user"}, nil)
	usersDesc    = prometheus.NewDesc("attune_auth_file_ok", "1 if the newest content of auth-file is in use; absent without auth-file.", nil, nil)
	borrowedDesc = prometheus.NewDesc("attune_batch_memory_bytes", "Memory that connections have borrowed for long batches, and for replies that are not read yet.", nil, nil)
)

// The values of Server.batched: how event loops make socket calls. 0 means unknown, or that the loops have no epoll.
const (
	batched int32 = iota + 1
	oneByOne
)

// Collect collects the metrics of commands, connections and logins.
func (srv *Server) Collect(s *telemetry.Scrape) {
	counted := srv.Stats().Counters
	for i, of := range series {
		s.Count(of.desc, float64(counted[i]), of.labels...)
	}
	for i, name := range classNames {
		buckets, sum := srv.stripes.latency(class(i))
		s.Histogram(durationDesc, &buckets, sum.Seconds(), name)
	}
	srv.logins.collect(s)
	s.Gauge(connsDesc, float64(srv.counts.open.Load()))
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
