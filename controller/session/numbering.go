package session

import (
	"math/rand/v2"
	"time"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/protocol"
)

// announcedClock is the source of [protocol.Announcement.Clock].
type announcedClock struct {
	began  time.Time
	origin uint64 // random, so that the time of another process is not taken for one of this process
}

func newAnnouncedClock() announcedClock { return announcedClock{time.Now(), rand.Uint64()} }

func (c *announcedClock) now() uint64 { return c.origin + uint64(time.Since(c.began).Milliseconds()) }

// timeOf returns when the clock had a reading, or the zero time if it never had.
func (c *announcedClock) timeOf(reading uint64) time.Time {
	elapsed := reading - c.origin
	if elapsed > c.now()-c.origin {
		return time.Time{}
	}
	return c.began.Add(time.Duration(elapsed) * time.Millisecond)
}

// numbering is the last [protocol.Numbering] of a connection.
type numbering struct {
	protocol.Numbering
	from int64 // the position in the input after it
	// hasMovedKey is set once a key of the attempt is found to have moved since the first attempt.
	hasMovedKey bool
	deferral    deferral
}

// deferral decides which numbered writes of an attempt get failure.Deferred: after a failure, the first write for another
// keyspace, and all later writes. The zero value defers none.
type deferral struct {
	failedIn *placement.Space // the keyspace of the first failure, or nil
	begun    bool
}

// noteFailure is called when a write for a keyspace has failed.
func (d *deferral) noteFailure(space *placement.Space) {
	if !d.defers(space) {
		d.failedIn = space
	}
}

// defers is called for each write in turn, and reports whether it is deferred.
func (d *deferral) defers(space *placement.Space) bool {
	if d.failedIn != nil && d.failedIn.Prefix != space.Prefix { // the map may have been replaced meanwhile
		d.begun = true
	}
	return d.begun
}
