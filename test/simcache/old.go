package simcache

import (
	"fmt"
	"strconv"
	"time"
)

// This file has what a server needs in order to be the old fleet of warm-from.

// Set stores an item, as a client of the running server would.
func (s *Server) Set(key, value string) {
	s.ifRunning(func(p *process) {
		(&session{process: p, server: s}).setLocked(&item{key: key, value: []byte(value)})
	})
}

// asOldServerLocked is executeLocked for the meta commands of an old fleet's client. It ignores the flags that no test needs.
func (c *session) asOldServerLocked(command, key string, words []string, value []byte) string {
	flags := make(map[byte]string)
	for _, word := range words {
		flags[word[0]] = word[1:]
	}
	it := c.find(key)
	compare, compares := flags['C']
	switch {
	case command == "mg" && it == nil:
		return "EN"
	case command == "mg":
		return c.metaGet(it, flags)
	case it == nil && (command != "ms" || compares):
		return "NF"
	case compares && (it.cas == 0 || fmt.Sprint(it.cas) != compare):
		return "EX"
	case command == "md":
		c.remove(key)
		return "HD"
	case command == "ma":
		sum := strconv.FormatInt(number(string(it.value))+number(flags['D']), 10)
		c.setLocked(&item{key: key, value: []byte(sum), flags: it.flags, expires: it.expires})
		return fmt.Sprintf("VA %d\r\n%s", len(sum), sum)
	case flags['M'] == "E" && it != nil:
		return "NS"
	}
	c.setLocked(&item{key: key, value: value, flags: uint32(number(flags['F'])), expires: c.server.options.expiry(flags['T'])})
	return "HD"
}

func (c *session) metaGet(it *item, flags map[byte]string) string {
	if exptime, retimes := flags['T']; retimes {
		it.expires = c.server.options.expiry(exptime)
	}
	now, ttl := time.Now().Unix(), int64(-1)
	if it.expires != 0 {
		ttl = it.expires - now
	}
	fields := fmt.Sprintf("f%d t%d c%d s%d l%d", it.flags, ttl, it.cas, len(it.value), now-it.accessed)
	if _, leavesUnused := flags['u']; !leavesUnused {
		c.use(it.key)
		it.accessed = now
	}
	if _, wantsValue := flags['v']; !wantsValue {
		return "HD " + fields
	}
	return fmt.Sprintf("VA %d %s\r\n%s", len(it.value), fields, it.value)
}

// describeClients is the command stats conns.
func (c *session) describeClients(stat func(name string, value any)) {
	for i, addr := range c.clients {
		stat(fmt.Sprint(i, ":addr"), "tcp:"+addr)
		stat(fmt.Sprint(i, ":listen_addr"), "tcp:"+c.server.String())
	}
}
