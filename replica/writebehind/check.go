package writebehind

import (
	"errors"
	"fmt"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// A proxy does not tell which of its servers a key belongs to. If it fails for some keys until the queue is Overloaded,
// only a request for a key shows whether the write of that key could be stored.

const (
	// checkKeys limits a round trip of checks. It is above readKeys, as while a server hangs each takes the timeout of the proxy.
	checkKeys = 256
	// checkWait is the part of its time in which a check must join a round trip, which ends with the latest deadline of its
	// checks. The other writes of its pipeline have the same deadline, and must not miss it.
	checkWait = 0.4
)

func (r *Read) keysPerTrip() int {
	if r.isCheck {
		return checkKeys
	}
	return readKeys
}

// MustCheck reports whether a write of key may begin only after a [Queue.Check] of it.
func (q *Queue) MustCheck(key attune.Key) bool {
	if !q.Overloaded() {
		return false
	}
	why := q.serverQueue(key).failing.Load()
	return why != nil && errors.Is(*why, kvadapter.ErrThisKey)
}

// Check is Get, but keeps no record. Got[i].Err is nil if the server of Keys[i] has answered in time, and else wraps
// [ErrRejected]. Check shortens r.Deadline.
func (q *Queue) Check(r *Read) {
	r.isCheck = true
	if !r.Deadline.IsZero() {
		r.Deadline = time.Now().Add(time.Duration(checkWait * float64(time.Until(r.Deadline))))
	}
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
