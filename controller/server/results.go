package server

import (
	"cmp"

	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
)

// The results of a routed batch wait in memory until the client reads them. A session has highWater bytes for
// them, and borrows more from the budget for replies.

// leastValue is the smallest size, in bytes, that a session expects a value to have.
const leastValue = highWater / shard.BatchSize

// planResults borrows memory for the results of the given number of commands that return values. It returns how many of
// these commands fit, at least one unless there are none, and the allowance of each in bytes.
func (s *session) planResults(values int) (admitted, each int) {
	kept := s.routedBatch.Bytes()
	expected := max(s.valueSize, leastValue)
	lacking := kept + min(values*expected, route.MaxResults) - highWater - s.forResults
	if lacking > 0 && s.batchesCostRoundTrips() {
		more := min(lacking, s.borrowable()/2)
		if s.borrow(more) {
			s.forResults += more
		}
	}
	free := max(highWater+s.forResults-kept, 0)
	admitted = min(values, max(free/expected, 1))
	return admitted, free / max(admitted, 1)
}

// repayResults returns the memory that the results of the routed batch do not need.
func (s *session) repayResults() {
	if s.forResults == 0 {
		return
	}
	needed := 0
	if s.routedBatch != nil {
		needed = min(max(s.routedBatch.Bytes()-highWater, 0), s.forResults)
	}
	s.repay(s.forResults - needed)
	s.forResults = needed
}

// expectValues updates the expected size of further values from a finished round of the routed batch.
func (s *session) expectValues(round route.Round) {
	expected := round.Bytes / max(round.Values, 1) * 3 / 2
	if round.Stopped {
		expected = max(expected, 2*s.valueSize, 2*leastValue)
	}
	s.valueSize = min(cmp.Or(expected, s.valueSize), route.MaxResults)
}
