package session

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/attunekv/attune/controller/telemetry"
)

// Stripe returns a stripe of the counters. i may be NumStripes or more.
func (sh *Shared) Stripe(i int) *Stripe { return &sh.stripes[i%NumStripes] }

// Totals are the counts of all sessions, indexed by Counter.
type Totals [numCounters]uint64

// Totals returns the counts since the controller started.
func (sh *Shared) Totals() (all Totals) {
	for c := range numCounters {
		all[c] = sh.stripes.total(c)
	}
	all[GetExpired] = sh.env.ExpiredReads.Load() // counted by executors, including reads forwarded by peers
	return all
}

// Counts returns the statistics of commands that the web page shows.
func (sh *Shared) Counts() telemetry.Counts {
	c := telemetry.Counts{
		Hits: sh.stripes.total(GetHits), Misses: sh.stripes.total(GetMisses),
		Failed: sh.stripes.total(BackendErrors) + sh.stripes.total(StoreNoMemory),
	}
	for i := range numClasses {
		of := &c.Writes
		if i == classGet {
			of = &c.Reads
		}
		buckets, _ := sh.stripes.latency(i)
		for b := range of {
			of[b] += buckets[b]
		}
	}
	return c
}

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
)

// Collect collects the metrics of commands.
func (sh *Shared) Collect(s *telemetry.Scrape) {
	counted := sh.Totals()
	for i, of := range series {
		s.Count(of.desc, float64(counted[i]), of.labels...)
	}
	for i, name := range classNames {
		buckets, sum := sh.stripes.latency(class(i))
		s.Histogram(durationDesc, &buckets, sum.Seconds(), name)
	}
}
