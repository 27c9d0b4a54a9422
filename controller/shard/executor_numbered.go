package shard

import (
	"math"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
)

// prepareNumbered prepares the numbered writes in Scratch for the engine, once Call has its deadline. It returns why they
// must not be executed, or nil.
func (x *Executor) prepareNumbered() error {
	ops := x.Scratch.Ops
	keepsReceipts := x.shard.Group != nil
	switch {
	case !keepsReceipts && ops[0].Attempt.Repeat:
		return failure.NoReceipt
	case !keepsReceipts: // only this attempt can execute them
		for i := range ops {
			ops[i].Attempt = attune.Attempt{}
		}
	case x.Call.Session.Halted:
		return failure.Skipped
	case !x.FirstSent.IsZero(): // else a peer has forwarded them, with their spans
		SetSpans(ops, x.FirstSent, x.Call.Deadline)
	}
	return nil
}

// SetSpans sets [attune.Attempt.Span] in the numbered ops of a request with the given deadline.
func SetSpans(ops []attune.Op, firstSent, deadline time.Time) {
	const rounding = 2 // of this span, and of the deadline on the wire
	span := uint32(min(max(deadline.Sub(firstSent).Milliseconds(), 0)+rounding, math.MaxUint32))
	for i := range ops {
		if ops[i].Numbered() {
			ops[i].Attempt.Span = span
		}
	}
}

// NoteHalt sets [attune.Session.Halted] if the result of the last op so far requires that.
func NoteHalt(s *attune.Session, op *attune.Op, res *attune.Result) {
	if op.Numbered() && res.Err != nil && failure.Find(res.Err.Error()).Halts() {
		s.Halted = true
	}
}
