package telemetry

import "github.com/attunekv/attune/kvadapter"

// Counts are counters of client commands since the start.
type Counts struct {
	Hits, Misses  uint64 // keys read
	Failed        uint64 // SERVER_ERROR
	Reads, Writes Latencies
	Connections   int64 // currently open
}

// Latencies is a histogram. Bucket i counts latencies up to 2^i microseconds, and the last bucket counts all longer
// latencies.
type Latencies [kvadapter.LatencyBuckets]uint64
