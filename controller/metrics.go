package controller

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/admin"
)

// series has the metric and label values of each counter.
var series = [numCounters]struct {
	desc   *prometheus.Desc
	labels []string
}{
	cmdGet:        {commandsDesc, []string{"get"}},
	cmdSet:        {commandsDesc, []string{"set"}},
	cmdTouch:      {commandsDesc, []string{"touch"}},
	cmdFlush:      {commandsDesc, []string{"flush_all"}},
	cmdMeta:       {commandsDesc, []string{"meta"}},
	getHits:       {resultsDesc, []string{"get", "hit"}},
	getMisses:     {resultsDesc, []string{"get", "miss"}},
	getExpired:    {resultsDesc, []string{"get", "expired"}},
	deleteHits:    {resultsDesc, []string{"delete", "hit"}},
	deleteMisses:  {resultsDesc, []string{"delete", "miss"}},
	incrHits:      {resultsDesc, []string{"incr", "hit"}},
	incrMisses:    {resultsDesc, []string{"incr", "miss"}},
	decrHits:      {resultsDesc, []string{"decr", "hit"}},
	decrMisses:    {resultsDesc, []string{"decr", "miss"}},
	casHits:       {resultsDesc, []string{"cas", "hit"}},
	casMisses:     {resultsDesc, []string{"cas", "miss"}},
	casBadval:     {resultsDesc, []string{"cas", "badval"}},
	touchHits:     {resultsDesc, []string{"touch", "hit"}},
	touchMisses:   {resultsDesc, []string{"touch", "miss"}},
	storeTooLarge: {refusedDesc, []string{"too_large"}},
	storeNoMemory: {refusedDesc, []string{"no_memory"}},
	backendErrors: {failedDesc, nil},
	bytesRead:     {bytesDesc, []string{"in"}},
	bytesWritten:  {bytesDesc, []string{"out"}},
}

var (
	commandsDesc  = prometheus.NewDesc("attune_commands_total", "Commands executed; meta counts meta commands, which are also counted by their kind.", []string{"command"}, nil)
	resultsDesc   = prometheus.NewDesc("attune_results_total", "Results of commands; expired reads are also misses.", []string{"command", "result"}, nil)
	refusedDesc   = prometheus.NewDesc("attune_stores_refused_total", "Values rejected, by reason.", []string{"reason"}, nil)
	failedDesc    = prometheus.NewDesc("attune_failed_total", "Commands that ended in SERVER_ERROR because the cluster or the backend failed.", nil, nil)
	bytesDesc     = prometheus.NewDesc("attune_client_bytes_total", "Bytes exchanged with clients.", []string{"direction"}, nil)
	durationDesc  = prometheus.NewDesc("attune_command_duration_seconds", "Time from the last byte of a command to the write of its reply.", []string{"verb"}, nil)
	connsDesc     = prometheus.NewDesc("attune_connections", "Client connections.", nil, nil)
	connsMaxDesc  = prometheus.NewDesc("attune_connections_limit", "Maximum number of client connections.", nil, nil)
	connsAllDesc  = prometheus.NewDesc("attune_connections_total", "Client connections accepted.", nil, nil)
	connsNoDesc   = prometheus.NewDesc("attune_connections_rejected_total", "Client connections rejected because of the limit.", nil, nil)
	oldReadsDesc  = prometheus.NewDesc("attune_old_fleet_lookups_total", "Keys missing here that were looked up in the old fleet (warm-from), by result.", []string{"result"}, nil)
	oldKeptDesc   = prometheus.NewDesc("attune_old_fleet_kept_total", "Items of the old fleet that were stored here.", nil, nil)
	oldUpDesc     = prometheus.NewDesc("attune_old_fleet_up", "1 if the server of the old fleet responds; while 0, it is not asked.", []string{"server"}, nil)
	oldUsedDesc   = prometheus.NewDesc("attune_old_fleet_used", "0 if the cluster has given up the server of the old fleet for good, because a written key could not be removed there.", []string{"server"}, nil)
	oldNoDesc     = prometheus.NewDesc("attune_old_fleet_errors_total", "Failed requests to a server of the old fleet.", []string{"server"}, nil)
	batchedDesc   = prometheus.NewDesc("attune_socket_calls_batched", "1 if the socket calls of many clients are made together; 0: the system does not take them, and they cost more CPU.", nil, nil)
	tlsDaysDesc   = prometheus.NewDesc("attune_tls_expiry_days", "Days until the certificates of a file expire; negative once they have.", []string{"file"}, nil)
	tlsOKDesc     = prometheus.NewDesc("attune_tls_files_ok", "1 if the newest TLS files are in use and their certificate is valid now.", []string{"certificate", "ca"}, nil)
	shakesDesc    = prometheus.NewDesc("attune_tls_handshakes_total", "TLS handshakes of clients: full, resumed (cheaper) or failed.", []string{"result"}, nil)
	loginsDesc    = prometheus.NewDesc("attune_logins_total", "Logins of clients, accepted and rejected.", []string{"result"}, nil)
	usersDesc     = prometheus.NewDesc("attune_auth_file_ok", "1 if the newest content of auth-file is in use; without auth-file there is none.", nil, nil)
	tracesDesc    = prometheus.NewDesc("attune_traces_total", "Traces for the collector at trace-endpoint, sent or dropped.", []string{"result"}, nil)
	shardsDesc    = prometheus.NewDesc("attune_shard_replicas", "Replicas of shards on this controller, by state: serving, filling, leaving or failing.", []string{"state"}, nil)
	shardLiveDesc = prometheus.NewDesc("attune_cluster_shards", "Shards of the whole cluster, by how many of their replicas are on live controllers: all, some or none.", []string{"live"}, nil)
	shardLedDesc  = prometheus.NewDesc("attune_shards_led", "Shards that this controller leads.", nil, nil)
	borrowedDesc  = prometheus.NewDesc("attune_batch_memory_bytes", "Memory that connections have borrowed for long batches, and for replies that are not read yet.", nil, nil)
	heldBackDesc  = prometheus.NewDesc("attune_connections_waiting", "Connections that wait for memory, or because too many writes are in progress.", nil, nil)
	logDropDesc   = prometheus.NewDesc("attune_log_dropped_total", "Log lines suppressed by log-sample.", nil, nil)
)

// How event loops make socket calls; 0: unknown, or there are no loops.
const (
	batched int32 = iota + 1
	oneByOne
)

// Collect collects what only the controller counts.
func (n operated) Collect(s *admin.Scrape) {
	t := n.stripes.totals()
	for i, of := range series {
		s.Count(of.desc, float64(t.n[i]), of.labels...)
	}
	for i, name := range classNames {
		buckets, sum := n.stripes.latency(class(i))
		s.Histogram(durationDesc, &buckets, sum.Seconds(), name)
	}
	s.Count(tracesDesc, float64(n.tracing.counts.Sent.Load()), "sent")
	s.Count(tracesDesc, float64(n.tracing.counts.Dropped.Load()), "dropped")
	s.Count(logDropDesc, float64(n.logSample.dropped.Load()))
	n.server.collect(s)
	n.certificates.collect(s)
	n.logins.collect(s)
	n.shards.collectKeyspaces(s)
	if k := n.shards.keeper.Load(); k != nil {
		k.collect(s)
	}
	if n.opened.Load() && n.old != nil {
		n.old.collect(s)
	}
}

// collect collects the metrics of connections.
func (srv *server) collect(s *admin.Scrape) {
	s.Gauge(connsDesc, float64(srv.counts.open.Load()))
	s.Gauge(connsMaxDesc, float64(srv.env.inUse().MaxConns))
	s.Count(connsAllDesc, float64(srv.counts.accepted.Load()))
	s.Count(connsNoDesc, float64(srv.counts.rejected.Load()))
	s.Gauge(borrowedDesc, float64(srv.env.budget.Replies.Used()))
	s.Gauge(heldBackDesc, float64(srv.queues.length()))
	if b := srv.batched.Load(); b != 0 {
		s.Flag(batchedDesc, b == batched)
	}
	s.Count(shakesDesc, float64(srv.handshakes.full.Load()), "full")
	s.Count(shakesDesc, float64(srv.handshakes.resumed.Load()), "resumed")
	s.Count(shakesDesc, float64(srv.handshakes.failed.Load()), "failed")
}

// collect collects the metrics of the shards.
func (k *keeper) collect(s *admin.Scrape) {
	led, states := 0, map[string]int{admin.Serving: 0, admin.Filling: 0, admin.Leaving: 0, admin.Failing: 0}
	for _, h := range k.report().Holds {
		states[h.state()]++
		if h.Leads {
			led++
		}
	}
	for state, n := range states {
		s.Gauge(shardsDesc, float64(n), state)
	}
	s.Gauge(shardLedDesc, float64(led))
	plan := k.routes.Load().plan
	if plan == nil {
		return
	}
	alive := make(map[uint64]bool)
	for _, m := range liveMembers(k.c) {
		alive[m.ID] = true
	}
	shards := map[string]int{"all": 0, "some": 0, "none": 0}
	for _, number := range plan.Spaces.Numbers() {
		switch live := slices.DeleteFunc(plan.Shards[number-1].All(), func(s placement.Seat) bool { return !alive[s.ID] }); {
		case len(live) == 0:
			shards["none"]++
		case len(live) < plan.Wanted(number):
			shards["some"]++
		default:
			shards["all"]++
		}
	}
	for live, n := range shards {
		s.Gauge(shardLiveDesc, float64(n), live)
	}
}

// collect collects the metrics of the old fleet.
func (o *oldFleet) collect(s *admin.Scrape) {
	s.Count(oldReadsDesc, float64(o.found.Load()), "found")
	s.Count(oldReadsDesc, float64(o.missed.Load()), "missing")
	s.Count(oldReadsDesc, float64(o.failed.Load()), "failed")
	s.Count(oldKeptDesc, float64(o.kept.Load()))
	for _, server := range o.servers() {
		s.Flag(oldUpDesc, server.up, server.addr)
		s.Flag(oldUsedDesc, server.used, server.addr)
		s.Count(oldNoDesc, float64(server.errors), server.addr)
	}
}
