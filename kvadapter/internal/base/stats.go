package base

import "time"

// Stat is one named statistic of a backend, for `stats` and /metrics.
type Stat struct {
	Name  string // lower case, underscores
	Value int64
}

// LatencyBuckets is how many buckets a Latency has: bucket i counts the calls that took less than 2^i microseconds,
// and the last bucket counts all slower calls.
const LatencyBuckets = 25

// Latency is a histogram of the duration of calls.
type Latency struct {
	Buckets [LatencyBuckets]uint64
	Sum     time.Duration
}

// Server is the state of one server of a backend.
type Server struct {
	Addr    string
	Down    bool  // it does not respond; after some calls, further ones fail at once until it responds to a probe
	Errors  int64 // failed calls, including those that failed at once
	Latency Latency
}
