package oldfleet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/servers/clienthash"
	"github.com/attunekv/attune/internal/servers/crawler"
	"github.com/attunekv/attune/internal/servers/stat"
)

// This file finds out how other clients use the servers.

const (
	// checkedKeys is how many keys of each server [Fleet.CheckHash] lists.
	checkedKeys = 10_000
	// inspectTimeout bounds a response of many lines.
	inspectTimeout = 5 * time.Second
	// maxConnections is how many connections of a server are examined.
	maxConnections = 100_000
)

// HashCheck counts keys that were listed, and those among them that the fleet's hash assigns to another server.
type HashCheck struct {
	Listed, Misplaced int64
	LacksServer       bool // the other keys show that the clients use a further server; see [clienthash.Sample]
	// Fitting, unless nil, is another hashing that explains the keys. It is set only if the check is Wrong.
	Fitting *clienthash.Hashing
}

// Wrong reports whether the clients must use another hash. A wrong hash misplaces about half of the items or more; fewer
// may be left over from a previous list of servers.
func (c HashCheck) Wrong() bool { return c.Misplaced > c.Listed/4 }

// Doubtful reports whether the clients may use a slightly different list. With a consistent hash, a mistake in one server
// misplaces only about that server's share of the items.
func (c HashCheck) Doubtful() bool { return c.Misplaced > c.Listed/100 }

// ErrNothingToCheck is the error of [Fleet.CheckHash] if no key could show a mistake.
var ErrNothingToCheck = errors.New("all keys would agree with this list")

// CheckHash lists some keys of each server. It returns the error of the first server that does not list its keys.
func (f *Fleet) CheckHash(ctx context.Context) (check HashCheck, err error) {
	var sample clienthash.Sample
	if len(f.hashings) == 1 { // otherwise it is unknown which hash has placed a key
		sample = f.hashings[0].NewSample()
	}
	canBeMisplaced := len(f.Servers) > 1 && !f.AsksAll()
	if !canBeMisplaced && !sample.CanTell() {
		return check, ErrNothingToCheck
	}
	var held [][][]byte
	for _, s := range f.Servers {
		keys, err := s.someKeys(ctx, checkedKeys)
		if err != nil {
			return check, err
		}
		held = append(held, slices.Clone(keys[:min(len(keys), clienthash.FitKeys)]))
		for _, key := range keys {
			check.Listed++
			if f.Has(s, key) {
				sample.Add(key)
			} else {
				check.Misplaced++
			}
		}
	}
	check.LacksServer = sample.LacksServer()
	if check.Wrong() {
		check.Fitting = f.hashings[0].Fit(held)
	}
	return check, nil
}

// someKeys lists up to limit keys of s. A server lists its keys for one client at a time, and all controllers ask at the same
// moment.
func (s *Server) someKeys(ctx context.Context, limit int) (keys [][]byte, err error) {
	add := func(line string) (more bool, err error) {
		more, err = crawler.Parse([]byte(line), func(it crawler.Item) { keys = append(keys, it.Key) })
		if errors.Is(err, crawler.ErrNoListing) {
			err = fmt.Errorf("%w: %.80q", err, line)
		}
		return more && len(keys) < limit, err
	}
	err = s.inspect(ctx, func(c *conn) error {
		return crawler.Retry(ctx, func() error {
			keys = nil
			return c.ask(crawler.Command, add)
		})
	})
	return keys, err
}

// inspect calls fn with a connection of its own.
func (s *Server) inspect(ctx context.Context, fn func(*conn) error) error {
	c, err := s.connect()
	if err == nil {
		defer c.Close()
		defer context.AfterFunc(ctx, func() { c.Close() })()
		err = fn(c)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.Addr, err)
	}
	return nil
}

// ask sends a command, and passes the lines of its response to each, until that returns false or an error.
func (c *conn) ask(command string, each func(line string) (more bool, err error)) error {
	if err := c.SetDeadline(time.Now().Add(inspectTimeout)); err != nil {
		return err
	}
	if _, err := io.WriteString(c, command+"\r\n"); err != nil {
		return err
	}
	for more := true; more; {
		line, err := c.in.ReadSlice('\n')
		if err == nil {
			more, err = each(strings.TrimRight(string(line), "\r\n"))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", command, err)
		}
	}
	return nil
}

// askStats sends a form of the command stats, and passes each statistic to each.
func (c *conn) askStats(command string, each func(name, value string)) error {
	return c.ask(command, func(line string) (more bool, err error) {
		name, value, isStat := stat.Parse(line)
		if isStat {
			each(name, value)
		} else if line != "END" {
			err = fmt.Errorf("unexpected response %.80q", line)
		}
		return isStat, err
	})
}

// Connections describes the connections of one process to a server.
type Connections struct {
	Begun int64    `json:"begun"` // dials
	Ended int64    `json:"ended"` // dials that have succeeded or failed
	Open  []string `json:"open"`  // local addresses
}

// Connections returns the connections of this process to s.
func (s *Server) Connections() Connections {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Connections{Begun: s.dialsBegun, Ended: s.dialsEnded, Open: slices.Collect(maps.Values(s.open))}
}

// Strangers describes the clients of a server that are not controllers.
type Strangers struct {
	Connected int64    // how many connections they have at least
	Arrived   int64    // how many they have opened at least while the server was watched
	Addrs     []string // of connections that no controller knows; behind a NAT, those of the controllers are among them
}

// FindStrangers watches s for some time. own returns the connections of all controllers to s. They are subtracted by
// their number, as neither a host nor, behind a NAT, an address tells who a client is.
func (s *Server) FindStrangers(ctx context.Context, watch time.Duration, own func() ([]Connections, error)) (found Strangers, err error) {
	err = s.inspect(ctx, func(c *conn) error {
		before, err := own()
		if err != nil {
			return err
		}
		first, err := c.stat(totalConnections)
		if err != nil {
			return err
		}
		if !sleep.For(ctx, watch) {
			return context.Cause(ctx)
		}
		clients, err := c.clients()
		if err != nil {
			return err
		}
		last, err := c.stat(totalConnections)
		if err != nil {
			return err
		}
		after, err := own()
		found = subtractOwn(clients, last-first, before, after)
		return err
	})
	return found, err
}

// subtractOwn returns what the controllers do not explain of the clients of a server, and of the connections that it has
// accepted. before and after enclose the time of both.
func subtractOwn(clients []string, accepted int64, before, after []Connections) Strangers {
	var dials, open int64
	known := make(map[string]bool)
	for _, c := range before {
		dials -= c.Ended
		open += int64(len(c.Open))
	}
	for _, c := range after {
		dials += c.Begun
	}
	for _, c := range slices.Concat(before, after) {
		for _, addr := range c.Open {
			known[addr] = true
		}
	}
	found := Strangers{Connected: max(int64(len(clients))-open-dials, 0), Arrived: max(accepted-dials, 0)}
	found.Addrs = slices.DeleteFunc(clients, func(addr string) bool { return known[addr] })
	return found
}

// MayRun reports false if s is known to be stopped, and so to hold no items: nothing listens at its address, or its name or its
// socket does not exist.
func (s *Server) MayRun() bool {
	c, err := s.connect()
	if err == nil {
		c.Close()
		return true
	}
	if failure, ok := errors.AsType[*net.DNSError](err); ok {
		return !failure.IsNotFound
	}
	return !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, fs.ErrNotExist)
}

// CheckAccess returns why no connection to s can be made, or nil.
func (s *Server) CheckAccess(ctx context.Context) error {
	return s.inspect(ctx, func(c *conn) error { return c.learnRelease(s.timeout) })
}

// Evictions returns how many items s has evicted since its start.
func (s *Server) Evictions(ctx context.Context) (n int64, err error) {
	err = s.inspect(ctx, func(c *conn) (err error) {
		n, err = c.stat("evictions")
		return err
	})
	return n, err
}

// HoldsItems reports whether s responds, and holds an item.
func (s *Server) HoldsItems(ctx context.Context) bool {
	var items int64
	err := s.inspect(ctx, func(c *conn) (err error) {
		items, err = c.stat("curr_items")
		return err
	})
	return err == nil && items > 0
}

// totalConnections is the statistic of the connections that a server has accepted since its start.
const totalConnections = "total_connections"

// stat returns a number of the command stats, or 0 if the server has no such statistic.
func (c *conn) stat(name string) (value int64, err error) {
	err = c.askStats("stats", func(listed, number string) {
		if listed == name {
			value, _ = strconv.ParseInt(number, 10, 64)
		}
	})
	return value, err
}

// clients returns the address of each connection that the server has accepted, and not closed. Only such sockets have a
// listen_addr, which follows their addr.
func (c *conn) clients() (addrs []string, err error) {
	var addr string
	err = c.askStats("stats conns", func(name, value string) {
		switch _, field, _ := strings.Cut(name, ":"); {
		case field == "addr":
			addr = value
		case field == "listen_addr" && !strings.HasPrefix(addr, "udp") && len(addrs) < maxConnections:
			_, withoutNetwork, _ := strings.Cut(addr, ":")
			addrs = append(addrs, withoutNetwork)
		}
	})
	return addrs, err
}
