package cluster

import "sync/atomic"

// Stats are counters since Open, except those marked as gauges.
type Stats struct {
	Class    [classes]ClassStats // by [Class]
	Rejected uint64              // connections that this controller rejected
	Invalid  uint64              // connections that sent invalid data
	Unknown  uint64              // frames and calls of a kind without handler
}

// ClassStats counts the connections of one class.
type ClassStats struct {
	FramesIn, FramesOut uint64 // complete frames, without HELLO; for Bulk, chunks
	BytesIn, BytesOut   uint64 // the size of those frames
	Dropped             uint64 // frames that Send rejected, or that were lost with a connection
	Queued              int64  // gauge: bytes queued or being written
	ConnsIn, ConnsOut   int64  // gauges
}

type classCounters struct {
	framesIn, framesOut, bytesIn, bytesOut, dropped atomic.Uint64
	queued, connsIn, connsOut                       atomic.Int64
	_                                               [64]byte // classes do not share a cache line
}
