package simcache

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// session is one connection.
type session struct {
	*process
	server *Server
	in     *bufio.Reader
	out    bytes.Buffer // is sent without the mutex, because the clock of a bubble stops while a goroutine waits for one
}

// unknownToProxies are the commands at which a proxy closes the connection.
var unknownToProxies = []string{"stats", "mg", "md", "lru_crawler", "flush_all"}

func (s *Server) serve(p *process, conn net.Conn) {
	defer conn.Close()
	s.mu.Lock()
	p.connections++
	client := conn.RemoteAddr().String()
	p.clients = append(p.clients, client)
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		p.clients = slices.DeleteFunc(p.clients, func(addr string) bool { return addr == client })
	}()
	c := &session{process: p, server: s, in: bufio.NewReader(conn)}
	for c.awaitBatch() {
		for c.in.Buffered() > 0 {
			words, value, err := c.read()
			if err != nil || (s.options.Proxy && slices.Contains(unknownToProxies, words[0])) {
				return
			}
			s.mu.Lock()
			last := c.executeLocked(words[0], words[1:], value)
			s.mu.Unlock()
			c.out.WriteString(last + "\r\n")
		}
		if _, err := c.out.WriteTo(conn); err != nil {
			return
		}
	}
}

// awaitBatch waits for a request, and then for the lag. It reports whether the session continues.
func (c *session) awaitBatch() bool {
	if _, err := c.in.Peek(1); err != nil {
		return false
	}
	c.server.mu.Lock()
	lag, resumed := c.server.lag, c.server.resumed
	c.server.mu.Unlock()
	if lag == 0 {
		return true
	}
	select {
	case <-time.After(lag):
		return true
	case <-resumed:
		return true
	case <-c.killed:
		return false
	}
}

// read returns the words of a request, of which there is at least one, and the value of a storage command.
func (c *session) read() (words []string, value []byte, err error) {
	line, err := c.in.ReadString('\n')
	words = strings.Split(strings.TrimRight(line, "\r\n"), " ")
	digits := ""
	switch {
	case slices.Contains([]string{"set", "add", "cas"}, words[0]) && len(words) > 4:
		digits = words[4]
	case words[0] == "ms" && len(words) > 2:
		digits = c.server.options.sizeOfSet(words[2])
	}
	if err != nil || digits == "" {
		return words, nil, err
	}
	size := number(digits)
	value = make([]byte, size+2)
	_, err = io.ReadFull(c.in, value)
	return words, value[:size], err
}

// number panics at a malformed word, because only a fault of the adapter can cause one.
func number(word string) int64 {
	n, err := strconv.ParseInt(word, 10, 64)
	if err != nil {
		panic(err)
	}
	return n
}

// executeLocked returns the last line of the response, and writes those before it to out.
func (c *session) executeLocked(command string, args []string, value []byte) string {
	switch {
	case c.server.dead != "" && strings.Contains(strings.Join(args, " "), c.server.dead):
		return "SERVER_ERROR Connection refused"
	case c.server.readOnly && value != nil:
		return "SERVER_ERROR read only"
	case command != "" && command == c.server.options.Rejects:
		return "ERROR"
	case slices.Contains([]string{"mg", "ms", "md", "ma"}, command) && len(args) > 0:
		return c.server.options.respell(c.metaLocked(command, args, value))
	case command == "gats" && len(args) == 2:
		if it := c.find(args[1]); it != nil {
			it.expires = c.server.options.expiry(args[0])
		}
		return c.getLocked(args[1:], true)
	case command == "get", command == "gets":
		return c.getLocked(args, command == "gets")
	case command == "add" && value != nil && c.use(args[0]) != nil:
		return "NOT_STORED"
	case command == "cas" && c.find(args[0]) == nil:
		return "NOT_FOUND"
	case command == "cas" && c.find(args[0]).cas != number(args[4]):
		return "EXISTS"
	case value != nil:
		return c.setLocked(&item{key: args[0], value: value, flags: uint32(number(args[1])), expires: c.server.options.expiry(args[2])})
	case command == "delete" && len(args) == 1:
		c.server.total.Deletes++
		if c.find(args[0]) == nil {
			return "NOT_FOUND"
		}
		c.remove(args[0])
		return "DELETED"
	case command == "touch" && len(args) == 2:
		it := c.use(args[0])
		if it == nil {
			return "NOT_FOUND"
		}
		it.expires = c.server.options.expiry(args[1])
		return "TOUCHED"
	case command == "slabs" && c.server.options.NoModern:
		return "CLIENT_ERROR slab reassignment disabled"
	case command == "slabs" && len(args) == 3 && args[0] == "reassign" && args[2] == "0":
		return c.releasePage(number(args[1]))
	}
	return c.administerLocked(strings.Join(append([]string{command}, args...), " "))
}

// metaLocked is executeLocked for the meta commands with a key.
func (c *session) metaLocked(command string, args []string, value []byte) string {
	if rejection := c.server.options.rejection(command, args, value); rejection != "" {
		return rejection
	}
	switch {
	case command == "md" && len(args) == 2 && strings.HasPrefix(args[1], "C"):
		return c.deleteUnchangedLocked(args[0], c.server.options.casOfDelete(args[1][1:]))
	case command == "ms":
		return c.asOldServerLocked(command, args[0], args[2:], value)
	case command == "mg" && slices.Equal(args[1:], []string{"f", "s", "u"}):
		c.server.total.Probes++
		it := c.find(args[0])
		if it == nil {
			return "EN"
		}
		return fmt.Sprintf("HD f%d s%d", it.flags, len(it.value))
	}
	return c.asOldServerLocked(command, args[0], args[1:], nil)
}

func (c *session) getLocked(keys []string, withCAS bool) string {
	for _, key := range keys {
		c.server.total.Gets++
		it := c.use(key)
		if it == nil {
			continue
		}
		it.accessed = time.Now().Unix()
		c.server.total.ValueBytes += int64(len(it.value))
		fmt.Fprintf(&c.out, "VALUE %s %d %d", key, it.flags, len(it.value))
		if withCAS {
			fmt.Fprintf(&c.out, " %d", it.cas)
		}
		fmt.Fprintf(&c.out, "\r\n%s\r\n", it.value)
	}
	return "END"
}

func (c *session) deleteUnchangedLocked(key, cas string) string {
	c.server.total.Deletes++
	switch it := c.find(key); {
	case it == nil:
		return "NF"
	case fmt.Sprint(it.cas) != cas:
		return "EX"
	}
	c.remove(key)
	return "HD"
}

func (c *session) setLocked(it *item) string {
	c.server.total.Sets++
	it.cas, it.accessed = c.server.total.Sets, time.Now().Unix()
	if c.server.options.NoCAS {
		it.cas = 0
	}
	if it.size() > c.server.options.MaxItem {
		c.remove(it.key)
		return "SERVER_ERROR object too large for cache"
	}
	c.server.total.Evictions += c.store(it)
	if stored := c.server.options.Stored; stored != nil {
		stored(c.server, it.key, it.value)
	}
	return "STORED"
}

// administerLocked is executeLocked for the commands without a key.
func (c *session) administerLocked(line string) string {
	stat := func(name string, value any) { fmt.Fprintf(&c.out, "STAT %s %v\r\n", name, value) }
	o, described := &c.server.options, c.cache
	if o.BuiltInProxy {
		described = newCache(&Options{Memory: pageSize}, nil)
	}
	switch total := &c.server.total; line {
	case "mn":
		return "MN"
	case "stats conns":
		c.describeClients(stat)
	case "version":
		return "VERSION " + cmp.Or(o.Release, latest)
	case "flush_all":
		c.flushLocked()
		return "OK"
	case "lru_crawler crawl all":
		c.crawl()
		return "OK"
	case "lru_crawler metadump hash":
		if o.before(9) {
			return "BADCLASS invalid class id"
		}
		total.Listings++
		if !o.before(43) {
			c.out.WriteString("OK\r\n")
		}
		for it := range described.all {
			fmt.Fprintf(&c.out, "key=%s exp=%d size=%d\n", url.QueryEscape(it.key), cmp.Or(it.expires, -1), it.size())
		}
	case "stats":
		stat("pid", 1) // as in a container, where it does not reveal a restart
		stat("uptime", time.Now().Unix()-c.started.Unix())
		stat("time", time.Now().Unix())
		stat("total_connections", c.connections)
		stat("cmd_flush", c.flushes)
		stat("limit_maxbytes", described.limit)
		stat("bytes", described.used)
		stat("curr_items", len(described.items))
		stat("total_items", total.Sets-c.before.Sets)
		stat("evictions", total.Evictions-c.before.Evictions)
		if o.Extstore > 0 {
			stat("extstore_limit_maxbytes", o.Extstore)
			stat("extstore_pages_free", o.Extstore/pageSize)
		}
	case "stats settings":
		stat("maxbytes", described.limit)
		stat("growth_factor", 1.25)
		stat("chunk_size", 48)
		stat("cas_enabled", "yes")
		stat("item_size_max", o.MaxItem)
		stat("slab_chunk_max", largestChunk)
		stat("ext_item_size", o.MaxItem)
		switch {
		case o.BuiltInProxy:
			stat("proxy_enabled", "yes")
		case o.NoModern:
			stat("evictions", "on")
			stat("slab_reassign", "no")
			stat("slab_automove", 0)
		case o.Pages:
			stat("slab_automove", 1)
		}
	case "stats slabs":
		described.describeClasses(stat)
	default:
		return "ERROR"
	}
	return "END"
}
