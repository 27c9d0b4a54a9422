package history

import (
	"fmt"
	"time"
)

// Deadlines returns an error if a command took effect too late: a write of unknown outcome is
// newer than an acknowledged write of the same key that was called more than limit after it.
// Other checkers accept an unknown outcome at any later time, so a store could use it to undo
// later writes.
//
// The times follow from versions, which are in the order of writes. excused reports events for
// which that is uncertain, such as those with a wrong clock, or that their controller could not
// read in time; nil means none. A write of unknown outcome that was never read is not checked,
// as its version is unknown.
func Deadlines(h History, limit time.Duration, excused func(e Event) bool) error {
	if err := sane(h); err != nil {
		return err
	}
	o, err := trace(h.byCall())
	if err != nil {
		return err
	}
	for _, key := range o.keys {
		var unknown, acknowledged []*Event
		for _, i := range o.of[key] {
			e := o.h[i]
			versioned := e.puts() && o.version[i] != 0
			if !versioned || (excused != nil && excused(e)) {
				continue
			}
			e.Out.Version = o.version[i]
			if e.Out.Status == Unknown {
				e.Return = e.Call + int64(limit)
				unknown = append(unknown, &e)
			} else {
				acknowledged = append(acknowledged, &e)
			}
		}
		err := ordered(unknown, acknowledged, func(late, since *Event) error {
			if since.Out.Version > late.Out.Version {
				return nil
			}
			late.Return = Forever
			return fmt.Errorf("executed more than %v after the call, over a later acknowledged write:\n%v\n%v", limit, *since, *late)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
