package simcache

import (
	"fmt"
	"slices"
	"time"
)

// This file has what a server needs in order to be the old fleet of warm-from.

// Set stores an item, as a client of the running server would.
func (s *Server) Set(key, value string) {
	s.ifRunning(func(p *process) { p.store(&item{key: key, value: []byte(value)}) })
}

// asOldServerLocked is executeLocked for md and mg without flags, and for mg with "v f t".
func (c *session) asOldServerLocked(command, key string, flags []string) string {
	it := c.use(key)
	switch {
	case len(flags) > 0 && !slices.Equal(flags, []string{"v", "f", "t"}):
		return "ERROR"
	case it == nil && command == "md":
		return "NF"
	case it == nil:
		return "EN"
	case command == "md":
		c.remove(key)
		return "HD"
	case len(flags) == 0:
		return "HD"
	}
	ttl := int64(-1)
	if it.expires != 0 {
		ttl = it.expires - time.Now().Unix()
	}
	return fmt.Sprintf("VA %d f%d t%d\r\n%s", len(it.value), it.flags, ttl, it.value)
}
