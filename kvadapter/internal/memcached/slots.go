package memcached

import (
	"errors"
	"sync/atomic"
	"time"
)

// errTooManyConns means that the server is at its connection limit: it is busy, not down.
var errTooManyConns = errors.New("it has too many connections; raise memcached's limit (-c)")

// tooManyConns is what memcached sends before closing a connection beyond its limit.
var tooManyConns = []byte("ERROR Too many open connections")

const (
	// refusedBackoff is how long the client opens no new connection after the server refused one, as long as other
	// connections exist.
	refusedBackoff = 100 * time.Millisecond
	// slotPause is the longest pause between attempts to get a connection.
	slotPause = 8 * time.Millisecond
)

// connectionSlots shares the available connections while a server is at its connection limit. Calls wait for an
// open connection, and the gomemcache client opens no new ones for a while. An idle connection is closed to free a
// slot for a caller that has no connection.
type connectionSlots struct {
	open    atomic.Int64 // connections of calls, open or being dialled
	until   atomic.Int64 // the client opens no new connection before this time, unix nanoseconds
	waiters atomic.Int64 // number of active slotWaiters
}

// backOff records that the server refused a connection.
func (r *connectionSlots) backOff() { r.until.Store(time.Now().Add(refusedBackoff).UnixNano()) }

// mayDial reports whether the client may try to open a connection.
func (r *connectionSlots) mayDial() bool {
	until := r.until.Load()
	unused := r.open.Load() == 0 && r.waiters.Load() == 0
	return until == 0 || unused || time.Now().UnixNano() > until
}

// scarce reports whether the server has refused a connection within the last minute. Event loops then keep none of their own.
func (r *connectionSlots) scarce() bool {
	return time.Since(time.Unix(0, r.until.Load())) < time.Minute
}

// pause backs off exponentially before the next attempt to connect.
func (r *connectionSlots) pause(tries int) {
	time.Sleep(min(time.Millisecond<<min(tries, 10), slotPause))
}

// slotWaiter waits for a free connection slot on behalf of the pipe or a background task, whose connections do not
// belong to the gomemcache client.
type slotWaiter struct {
	server *memcachedServer
	tries  int
}

// wait closes the client's idle connections, and pauses. Until end is called, the client observes the backoff even
// if it has no open connection.
func (c *slotWaiter) wait() {
	if c.tries == 0 {
		c.server.slots.waiters.Add(1)
	}
	c.server.dropIdle()
	c.server.slots.pause(c.tries)
	c.tries++
}

func (c *slotWaiter) end() {
	if c.tries > 0 {
		c.server.slots.waiters.Add(-1)
	}
}
