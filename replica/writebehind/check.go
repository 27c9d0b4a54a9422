package writebehind

import (
	"errors"
	"fmt"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// A proxy does not tell which of its servers a key belongs to. If it fails for some keys until the queue is Overloaded,
// only a request for a key shows whether the write of that key could be stored.

// MustCheck reports whether a write of key may begin only after a [Queue.Check] of it.
func (q *Queue) MustCheck(key attune.Key) bool {
	if !q.Overloaded() {
		return false
	}
	why := q.serverQueue(key).failing.Load()
	return why != nil && errors.Is(*why, kvadapter.ErrThisKey)
}

// Check is Get, but keeps no record. Got[i].Err is nil if the server of Keys[i] has answered, and else wraps [ErrRejected].
func (q *Queue) Check(r *Read) {
	r.isCheck = true
	q.Get(r)
}

// checked turns the result of a read into that of a Check.
func (q *Queue) checked(got *Got) {
	got.Record = kvadapter.Record{}
	if got.Err == nil || errors.Is(got.Err, kvadapter.ErrNotFound) {
		got.Err = nil
		return
	}
	q.noteRejection(got.Err)
	got.Err = fmt.Errorf("%w: %w", ErrRejected, got.Err)
}
