package controller

import (
	"cmp"

	"github.com/attunekv/attune"
)

// The results of a split wait in memory until the client reads them, and their size is not known before.
// So each part has an allowance of bytes, and stops before the first command whose value would exceed it.
// The session splits the commands without a result again when it reaches them. The first command of a split
// is executed whatever its size.

const (
	// leastValue is the smallest size that is expected of a value.
	leastValue = highWater / batchSize
	// maxResults bounds the allowances of a split together.
	maxResults = 8 << 20
	// maxWriteResults bounds the values that writes which are executed together return.
	maxWriteResults = 1 << 20
)

// allowance bounds the values in the results of a part. The zero value is no bound.
type allowance struct {
	bounded bool
	first   bool // the first command does not count
	bytes   int  // that are left
}

func returnsValue(op *attune.Op) bool { return op.Mode.Has(attune.WantValue) }

// planResults borrows memory for the results of so many commands that return values. It returns for how many
// of them there is room, at least one unless there are none, and the allowance of each.
func (s *session) planResults(values int) (admitted, each int) {
	kept := s.split.bytes()
	expected := max(s.valueSize, leastValue)
	if lacking := kept + min(values*expected, maxResults) - highWater - s.forResults; lacking > 0 && s.batchesCostRoundTrips() {
		if more := min(lacking, s.spare()/2); s.borrow(more) {
			s.forResults += more
		}
	}
	free := max(highWater+s.forResults-kept, 0)
	admitted = min(values, max(free/expected, 1))
	return admitted, free / max(admitted, 1)
}

// repayResults returns the memory that the results of the split do not need.
func (s *session) repayResults() {
	if s.forResults == 0 {
		return
	}
	needed := 0
	if s.split != nil {
		needed = min(max(s.split.bytes()-highWater, 0), s.forResults)
	}
	s.repay(s.forResults - needed)
	s.forResults = needed
}

// measureResults notes the bytes of the parts that have just ended, and the size to expect of further values.
func (s *session) measureResults() {
	bytes, values, stopped := 0, 0, false
	for _, p := range s.split.parts {
		for i := range p.results {
			if value := p.results[i].Item.Value; value != nil {
				p.bytes += len(value)
				values++
			}
		}
		bytes += p.bytes
		stopped = stopped || len(p.results) < len(p.ops) && returnsValue(&p.ops[len(p.results)])
	}
	expected := bytes / max(values, 1) * 3 / 2
	if stopped {
		expected = max(expected, 2*s.valueSize, 2*leastValue)
	}
	s.valueSize = min(cmp.Or(expected, s.valueSize), maxResults)
}

// bytes returns the size of the values in the results of all parts.
func (sp *split) bytes() (sum int) {
	for _, p := range sp.earlier {
		sum += p.bytes
	}
	for _, p := range sp.parts {
		sum += p.bytes
	}
	return sum
}

// exceedsAllowance reports whether the part must stop before op, its next command.
func (p *part) exceedsAllowance(op *attune.Op) bool {
	begun := p.unanswered > 0 || p.completed != waitNothing
	exempt := p.allowance.first && p.next == 0
	if !p.allowance.bounded || begun || exempt || !returnsValue(op) {
		return false
	}
	return p.sizeOf(op) > max(p.allowance.bytes, 0)
}

// sizeOf returns the size of the value that the key of op has now.
func (s *session) sizeOf(op *attune.Op) int {
	sh := s.route(&op.Key)
	return sh.replica.Peek(op.Key, false).Size
}

// writeBound bounds writes that are executed together by the values that they return or build, which their
// own size does not tell.
type writeBound struct{ commands, bytes int }

// admits counts op, and reports whether it may join the writes of s.
func (b *writeBound) admits(s *session, op *attune.Op) bool {
	if !returnsValue(op) && op.Verb != attune.Append && op.Verb != attune.Prepend {
		return true
	}
	b.commands++
	if returnsValue(op) {
		b.bytes += s.sizeOf(op)
	}
	most := maxWriteResults
	if s.part != nil && s.part.allowance.bounded {
		most = s.part.allowance.bytes
	}
	return len(s.work.ops) == 0 || b.commands <= batchSize && b.bytes <= most
}
