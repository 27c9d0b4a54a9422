package bench

import (
	"bufio"
	"context"
	"crypto/sha256"
	"fmt"
	"hash/crc32"
	"iter"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

// missBatch is how many accesses are sent at once. A key occurs once in a batch, so its accesses keep
// their order.
const missBatch = 100

// Misses counts the reads and misses of a server or cluster under a load.
type Misses struct {
	Server                 string
	Reads, Missed          int64
	ReadBytes, MissedBytes int64
	Rejected               int64 // writes that got an error
}

// A Player plays a load against servers, and counts their misses.
type Player struct {
	// Servers are the servers or clusters to compare. Keys are hashed over the addresses of a cluster.
	Servers []string
	// Skip is the number of accesses at the beginning that are not counted.
	Skip    int64
	Timeout time.Duration
	Dial    func(ctx context.Context, addr string) (net.Conn, error)
}

// Play gives all servers the same accesses at the same pace. If ctx ends, it returns the results so far.
func (p Player) Play(ctx context.Context, load iter.Seq2[Access, error]) ([]Misses, error) {
	caches := make([]*missCounter, len(p.Servers))
	for i, server := range p.Servers {
		caches[i] = &missCounter{Server: server, timeout: p.Timeout}
		defer caches[i].close()
		if err := caches[i].connect(ctx, p.Dial); err != nil {
			return nil, err
		}
	}
	var batch []Access
	var played int64
	flush := func() error {
		for _, c := range caches {
			if err := c.play(batch, played >= p.Skip); err != nil {
				return fmt.Errorf("%s: %w", c.Server, err)
			}
		}
		played += int64(len(batch))
		batch = batch[:0]
		return nil
	}
	for a, err := range load {
		if err != nil {
			return nil, err
		}
		if ctx.Err() != nil {
			break
		}
		a.Key = benchKey(a.Key)
		repeats := slices.ContainsFunc(batch, func(b Access) bool { return b.Key == a.Key })
		if repeats || len(batch) == missBatch || played+int64(len(batch)) == p.Skip {
			if err := flush(); err != nil {
				return nil, err
			}
		}
		batch = append(batch, a)
	}
	if err := flush(); err != nil {
		return nil, err
	}
	var results []Misses
	for _, c := range caches {
		results = append(results, c.Misses)
	}
	return results, nil
}

// benchKey adds keyPrefix, and replaces a key that the text protocol cannot carry by its hash.
func benchKey(key string) string {
	const maxKey = 250
	if len(keyPrefix)+len(key) > maxKey || strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
		return fmt.Sprintf("%s%x", keyPrefix, sha256.Sum256([]byte(key)))
	}
	return keyPrefix + key
}

// missCounter is the connections to one server or cluster, which speak the text protocol.
type missCounter struct {
	Misses
	timeout time.Duration
	conns   []textConn
	fill    []byte
}

type textConn struct {
	net.Conn
	in  *bufio.Reader
	out *bufio.Writer // Flush returns its first write error
}

func (c *missCounter) connect(ctx context.Context, dial func(context.Context, string) (net.Conn, error)) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	for addr := range strings.SplitSeq(c.Server, ",") {
		conn, err := dial(ctx, addr)
		if err != nil {
			return err
		}
		c.conns = append(c.conns, textConn{conn, bufio.NewReader(conn), bufio.NewWriter(conn)})
	}
	return nil
}

func (c *missCounter) close() {
	for _, conn := range c.conns {
		conn.Close()
	}
}

func (c *missCounter) connOf(key string) textConn {
	return c.conns[crc32.ChecksumIEEE([]byte(key))%uint32(len(c.conns))]
}

// play executes the reads of a batch, and then its writes and those that the misses cause.
func (c *missCounter) play(batch []Access, counted bool) error {
	var reads, writes []Access
	for _, a := range batch {
		if a.Kind == LookAside || a.Kind == Read {
			reads = append(reads, a)
		} else {
			writes = append(writes, a)
		}
	}
	get := func(a Access, out *bufio.Writer) { fmt.Fprintf(out, "get %s\r\n", a.Key) }
	err := c.exchange(reads, get, func(a Access, line string, in *bufio.Reader) error {
		hit, err := skipValue(line, in)
		if counted {
			c.count(a, hit)
		}
		if !hit && a.Kind == LookAside {
			writes = append(writes, a)
		}
		return err
	})
	if err != nil {
		return err
	}
	return c.exchange(writes, c.write, func(_ Access, line string, _ *bufio.Reader) error {
		switch {
		case strings.HasPrefix(line, "SERVER_ERROR"):
			c.Rejected++
		case line != "STORED" && line != "DELETED" && line != "NOT_FOUND":
			return fmt.Errorf("unexpected response to a write: %.80q", line)
		}
		return nil
	})
}

func (c *missCounter) count(a Access, hit bool) {
	c.Reads++
	c.ReadBytes += int64(a.Size)
	if !hit {
		c.Missed++
		c.MissedBytes += int64(a.Size)
	}
}

func (c *missCounter) write(a Access, out *bufio.Writer) {
	if a.Kind == Remove {
		fmt.Fprintf(out, "delete %s\r\n", a.Key)
		return
	}
	if len(c.fill) < a.Size {
		c.fill = filler(2 * a.Size)
	}
	fmt.Fprintf(out, "set %s 0 0 %d\r\n%s\r\n", a.Key, a.Size, c.fill[:a.Size])
}

// exchange sends a command for each access, and then passes the first line of each response to receive.
func (c *missCounter) exchange(all []Access, send func(Access, *bufio.Writer), receive func(Access, string, *bufio.Reader) error) error {
	for _, conn := range c.conns {
		_ = conn.SetDeadline(time.Now().Add(c.timeout)) // if it fails, so does the write
	}
	for _, a := range all {
		send(a, c.connOf(a.Key).out)
	}
	for _, conn := range c.conns {
		if err := conn.out.Flush(); err != nil {
			return err
		}
	}
	for _, a := range all {
		in := c.connOf(a.Key).in
		line, err := in.ReadString('\n')
		if err != nil {
			return err
		}
		if err := receive(a, strings.TrimSpace(line), in); err != nil {
			return err
		}
	}
	return nil
}

// skipValue reads the rest of the response to a get that begins with line.
func skipValue(line string, in *bufio.Reader) (hit bool, err error) {
	if line == "END" {
		return false, nil
	}
	size, err := strconv.Atoi(line[strings.LastIndexByte(line, ' ')+1:])
	if err != nil || !strings.HasPrefix(line, "VALUE ") {
		return false, fmt.Errorf("unexpected response to a get: %.80q", line)
	}
	_, err = in.Discard(size + len("\r\nEND\r\n"))
	return true, err
}
