package session

import (
	"cmp"

	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
)

// The results of a routed batch wait in memory until the client reads them. A session has HighWater bytes for
// them, and borrows more from the budget for replies.

// leastValue is the smallest size, in bytes, that a session expects a value to have.
const leastValue = HighWater / shard.BatchSize

// planResults borrows memory for the results of the given number of commands that return values. It returns how many of
// these commands fit, at least one unless there are none, and the allowance of each in bytes.
func (d *dispatcher) planResults(values int) (admitted, each int) {
	kept := d.routedBatch.Bytes()
	expected := max(d.valueSize, leastValue)
	lacking := kept + min(values*expected, route.MaxResults) - HighWater - d.forResults
	if lacking > 0 && d.batchesCostRoundTrips() {
		more := min(lacking, max(d.commands.memory.Borrowable(), 0)/2)
		if d.commands.memory.Borrow(more) {
			d.forResults += more
		}
	}
	free := max(HighWater+d.forResults-kept, 0)
	admitted = min(values, max(free/expected, 1))
	return admitted, free / max(admitted, 1)
}

// repayResults returns the memory that the results of the routed batch do not need.
func (d *dispatcher) repayResults() {
	if d.forResults == 0 {
		return
	}
	needed := 0
	if d.routedBatch != nil {
		needed = min(max(d.routedBatch.Bytes()-HighWater, 0), d.forResults)
	}
	d.commands.memory.Repay(d.forResults - needed)
	d.forResults = needed
}

// expectValues updates the expected size of further values from a finished wave of the routed batch.
func (d *dispatcher) expectValues(wave route.Wave) {
	expected := wave.Bytes / max(wave.Values, 1) * 3 / 2
	if wave.Stopped {
		expected = max(expected, 2*d.valueSize, 2*leastValue)
	}
	d.valueSize = min(cmp.Or(expected, d.valueSize), route.MaxResults)
}
