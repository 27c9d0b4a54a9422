package proxy

import (
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/proxy/debt"
	"github.com/attunekv/attune/proxy/retry"
)

// counts are the figures of all ports.
type counts struct {
	open                 atomic.Int64
	accepted, refused    atomic.Uint64
	cachedReads, hits    atomic.Uint64 // commands, and keys
	reads, writes        atomic.Uint64
	repeated             atomic.Uint64
	notExecuted, unknown atomic.Uint64 // the commands that have failed

	debts debt.Counts

	readLatencies, writeLatencies latencies
}

// countCommands counts the commands of a round that is about to be executed.
func (c *counts) countCommands(reads, writes int) {
	if reads > 0 {
		c.reads.Add(uint64(reads))
	}
	if writes > 0 {
		c.writes.Add(uint64(writes))
	}
}

// countLatency counts the commands of a round that has been answered.
func (c *counts) countLatency(reads, writes int, took time.Duration) {
	if reads > 0 {
		c.readLatencies.add(reads, took)
	}
	if writes > 0 {
		c.writeLatencies.add(writes, took)
	}
}

func (c *counts) countFailure(f retry.Fault) {
	if f.LeavesDoubt() {
		c.unknown.Add(1)
	} else {
		c.notExecuted.Add(1)
	}
}
