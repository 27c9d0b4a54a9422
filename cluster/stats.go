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

// Stats returns the counters. They are read one by one, not as of one moment.
func (c *Cluster) Stats() Stats {
	s := Stats{Rejected: c.refused.Load(), Invalid: c.invalid.Load(), Unknown: c.unknown.Load()}
	for i := range c.stats {
		n := &c.stats[i]
		s.Class[i] = ClassStats{
			FramesIn: n.framesIn.Load(), FramesOut: n.framesOut.Load(),
			BytesIn: n.bytesIn.Load(), BytesOut: n.bytesOut.Load(),
			Dropped: n.dropped.Load(), Queued: n.queued.Load(),
			ConnsIn: n.connsIn.Load(), ConnsOut: n.connsOut.Load(),
		}
	}
	return s
}
