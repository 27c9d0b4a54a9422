package machine

import (
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
)

// A request may have reads that change nothing: those that ride between two of its writes, and those that a proxy repeats while
// later writes of their round are in doubt. They get no receipts.

// MaxRidingBytes limits the values of the reads that ride with the writes of one request.
const MaxRidingBytes = 2 << 20

var (
	ridersTooLarge = attune.Result{Status: attune.Failed, Err: failure.Busy}
	overtakenRead  = attune.Result{Status: attune.Failed, Err: failure.Overtaken}
)

// ridersFit reports whether the values of the riding reads are within MaxRidingBytes. The sender has only estimated their sizes, by a
// replica that may lag.
func (d *Decider) ridersFit(ops []attune.Op) bool {
	bytes := 0
	for i := range ops {
		op := &ops[i]
		isBetween := i > 0 && i < len(ops)-1
		if isBetween && op.IsRepeatableRead() && !op.Attempt.Repeat && op.NeedsValue() {
			it, _ := d.current(op.Key, false)
			bytes += it.Size
		}
	}
	return bytes <= MaxRidingBytes
}

// rereads reports whether a read that a later write of its slot has overtaken may be decided now. That is so if its item has not
// changed since the first write of its round. A miss has no age, so it counts only where the item could have been evicted.
func (d *Decider) rereads(known *slot, op *attune.Op, firstSent time.Duration) bool {
	// After a loss of receipts, the first one that is known need not be the first of its round.
	if op.Attempt.ID.Round != known.round || !d.machine.Receipts.completeSince(firstSent) {
		return false
	}
	it, _ := d.current(op.Key, false)
	if !it.Live(d.batch.now) {
		return d.replica.Policy.Evicts()
	}
	return it.Version < known.base
}
