package bench

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/testbed"
)

const (
	sessionBytes, sessionTTL = 100, 24 * 60 * 60
	pageBytes, longestPage   = 20_000, 5 // a page has a TTL of 1 to longestPage seconds
	dayClients, dayRate      = 16, 2500  // commands a second, of all clients
	dayBatch                 = 500       // keys in a pipeline or a multi-get
	fillClients              = 32
)

var dayFiller = filler(pageBytes)

func clientOf(b *testing.B, n *testbed.Controller) *plainClient {
	conn, err := net.Dial("tcp", n.Listen)
	must(b, err)
	b.Cleanup(func() { conn.Close() })
	must(b, conn.SetDeadline(time.Now().Add(2*recoveryTimeout)))
	return &plainClient{conn: conn, in: bufio.NewReaderSize(conn, 64<<10)}
}

func appendSet(dst []byte, key string, size, ttl int) []byte {
	return fmt.Appendf(dst, "set %s 0 %d %d\r\n%s\r\n", key, ttl, size, dayFiller[:size])
}

func (c *plainClient) store(key string, size, ttl int) error {
	c.out = appendSet(c.out[:0], key, size, ttl)
	line, err := c.send()
	if err == nil && line != "STORED\r\n" {
		return unexpected("set", []byte(line))
	}
	return err
}

// read gets keys whose values have the size of a session.
func (c *plainClient) read(keys ...string) (missed int, err error) {
	sizes := make(map[string]int, len(keys))
	for _, key := range keys {
		sizes[key] = sessionBytes
	}
	err = c.get(sizes)
	return len(sizes), err
}

// batches yields the keys of all sessions.
func (d *day) batches(yield func(keys []string) bool) {
	keys := make([]string, dayBatch)
	for first := 0; first < d.sessions; first += dayBatch {
		for i := range keys {
			keys[i] = keyNumbered(int64(first + i))
		}
		if !yield(keys) {
			return
		}
	}
}

// fill stores all sessions. One connection would mostly wait for the journal.
func (d *day) fill(b *testing.B) {
	batches := make(chan []string)
	failures := make([]error, fillClients)
	var clients sync.WaitGroup
	for i := range fillClients {
		c := clientOf(b, d.others[0])
		clients.Go(func() {
			for keys := range batches {
				if failures[i] == nil {
					failures[i] = c.storeSessions(keys)
				}
			}
		})
	}
	for keys := range d.batches {
		batches <- slices.Clone(keys)
	}
	close(batches)
	clients.Wait()
	must(b, errors.Join(failures...))
}

// storeSessions sets keys in a pipeline. It repeats the sets that fail, as a fill overloads the cluster.
func (c *plainClient) storeSessions(keys []string) error {
	for len(keys) > 0 {
		c.out = c.out[:0]
		for _, key := range keys {
			c.out = appendSet(c.out, key, sessionBytes, sessionTTL)
		}
		if _, err := c.conn.Write(c.out); err != nil {
			return err
		}
		var failed []string
		for _, key := range keys {
			line, err := c.in.ReadSlice('\n')
			if err != nil {
				return err
			}
			if string(line) != "STORED\r\n" {
				failed = append(failed, key)
			}
		}
		keys = failed
	}
	return nil
}

// countLost reads all sessions at the controller that the events have struck.
func (d *day) countLost(b *testing.B) (lost int) {
	c := clientOf(b, d.struck)
	for keys := range d.batches {
		missed, err := c.read(keys...)
		must(b, err)
		lost += missed
	}
	return lost
}

// startLoad sends commands until stop is called. Of ten, seven get a session, one sets a session, and two set a new page.
// A latency counts from when its command was due, so a stall shows in all commands that it delays.
func (d *day) startLoad(b *testing.B) (stop func() figures) {
	ctx, cancel := context.WithCancel(b.Context())
	var clients sync.WaitGroup
	var mu sync.Mutex // guards the next two
	var latencies []time.Duration
	f := figures{"misses": 0, "errors": 0}
	for i := range dayClients {
		c := clientOf(b, d.others[i%len(d.others)])
		clients.Go(func() {
			for due := time.Now(); ctx.Err() == nil; time.Sleep(time.Until(due)) {
				missed, err := d.command(c)
				mu.Lock()
				latencies = append(latencies, time.Since(due))
				if err != nil {
					f["errors"]++
				} else {
					f["misses"] += float64(missed)
				}
				mu.Unlock()
				due = due.Add(time.Duration(rand.ExpFloat64() * float64(time.Second) * dayClients / dayRate))
			}
		})
	}
	return func() figures {
		cancel()
		clients.Wait()
		slices.Sort(latencies)
		f["p99-ms"] = latencies[len(latencies)*99/100].Seconds() * 1000
		return f
	}
}

func (d *day) command(c *plainClient) (missed int, err error) {
	session := keyNumbered(rand.Int64N(int64(d.sessions)))
	switch rand.IntN(10) {
	case 0:
		return 0, c.store(session, sessionBytes, sessionTTL)
	case 1, 2:
		return 0, c.store(fmt.Sprint("page:", rand.Uint64()), pageBytes, 1+rand.IntN(longestPage))
	}
	return c.read(session)
}
