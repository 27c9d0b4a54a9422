package oldfleet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/servers/clienthash"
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
	for _, s := range f.Servers {
		end := check.Listed + checkedKeys
		count := func(entry string) bool {
			escaped, _, _ := strings.Cut(entry, " ")
			key, err := url.PathUnescape(escaped)
			check.Listed++
			switch {
			case err != nil:
			case f.Has(s, []byte(key)):
				sample.Add([]byte(key))
			default:
				check.Misplaced++
			}
			return check.Listed < end
		}
		err := s.inspect(ctx, func(c *conn) error { return c.listKeys(count) })
		if err != nil {
			return check, err
		}
	}
	check.LacksServer = sample.LacksServer()
	return check, nil
}

// listKeys passes the server's description of each item to each, until that returns false. A server lists its keys for one
// client at a time, and all controllers ask at the same moment.
func (c *conn) listKeys(each func(entry string) bool) error {
	for began := time.Now(); ; time.Sleep(probeEvery) {
		err := c.ask("lru_crawler metadump hash", "key=", func(line string) bool { return each(strings.TrimPrefix(line, "key=")) })
		if !errors.Is(err, errBusy) || time.Since(began) > inspectTimeout {
			return err
		}
	}
}

var errBusy = errors.New("its LRU crawler is busy")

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

// ask sends a command whose response is END after lines with some prefix. It passes these lines to each, until
// that returns false.
func (c *conn) ask(command, prefix string, each func(line string) bool) error {
	if err := c.SetDeadline(time.Now().Add(inspectTimeout)); err != nil {
		return err
	}
	if _, err := io.WriteString(c, command+"\r\n"); err != nil {
		return err
	}
	for {
		raw, err := c.in.ReadSlice('\n')
		if err != nil {
			return fmt.Errorf("%s: %w", command, err)
		}
		line := strings.TrimRight(string(raw), "\r\n")
		switch {
		case line == "END":
			return nil
		case strings.HasPrefix(line, "BUSY"):
			return errBusy
		case !strings.HasPrefix(line, prefix):
			return fmt.Errorf("%s: unexpected response %.80q", command, line)
		case !each(line):
			return nil
		}
	}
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
	err = c.ask("stats", "STAT ", func(line string) bool {
		if listed, number, _ := stat.Parse(line); listed == name {
			value, _ = strconv.ParseInt(number, 10, 64)
		}
		return true
	})
	return value, err
}

// clients returns the address of each connection that the server has accepted, and not closed. Only such sockets have a
// listen_addr, which follows their addr.
func (c *conn) clients() (addrs []string, err error) {
	var addr string
	err = c.ask("stats conns", "STAT ", func(line string) bool {
		name, value, _ := stat.Parse(line)
		switch _, field, _ := strings.Cut(name, ":"); {
		case field == "addr":
			addr = value
		case field == "listen_addr" && !strings.HasPrefix(addr, "udp") && len(addrs) < maxConnections:
			_, withoutNetwork, _ := strings.Cut(addr, ":")
			addrs = append(addrs, withoutNetwork)
		}
		return true
	})
	return addrs, err
}
