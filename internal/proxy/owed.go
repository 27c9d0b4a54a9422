package proxy

import (
	"time"

	"github.com/attunekv/attune/internal/rawio"
)

// owedError is the failure of writes with noreply, until a response tells the client of it. The zero value is none.
type owedError struct {
	exists bool
	streak streak
}

// streak is the failures since a write of the session has last succeeded. The zero value is none.
type streak struct {
	since    time.Time // the first failure
	isRecent bool      // that was since the session last waited for input
	repeated bool      // a write of the present input has failed, and one of an earlier input, too
}

// replaces reports whether the client gets the error in place of the response to an executed command.
func (o *owedError) replaces(c *command) bool {
	return o.exists && c.kind.confirms && c.kind.repeatable
}

// note records a failure.
func (o *owedError) note() {
	o.exists = true
	if o.streak.since.IsZero() {
		o.streak = streak{since: time.Now(), isRecent: true}
	}
	o.streak.repeated = !o.streak.isRecent
}

// noteSuccess records that a write was executed. The error is still owed.
func (o *owedError) noteSuccess() { o.streak = streak{} }

func (o *owedError) clear() { *o = owedError{} }

// mustReset is called before the session waits for input. It reports whether all writes with noreply go on failing, and the client
// sends nothing that could get the error. Only a reset can then tell it, by making its next write fail.
//
// Some clients avoid a server after a reset, and drop the commands for healthy keys, too. So while a controller is ready, a client has
// some time to ask for a reply.
func (s *session) mustReset() bool {
	o := &s.owed.streak
	o.isRecent = false
	if !o.repeated || len(s.in.bytes()) > 0 {
		return false
	}
	if waiting, _ := peek(rawio.Unwrap(s.client)); waiting { // the client takes those writes for done
		return false
	}
	o.repeated = false
	current := s.port.current.Load()
	return current == nil || !current.admits() || time.Since(o.since) >= calm
}
