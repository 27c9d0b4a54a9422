package memcached

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/servers/crawler"
	"github.com/attunekv/attune/internal/servers/stat"
	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

const (
	// memcachedListBound is the memory in bytes that the keys of a server may take without a temporary file, which is
	// enough for about a million keys. A server with more keys is listed in parts.
	memcachedListBound = 32 << 20
	// memcachedListBytes is the approximate maximum number of bytes fetched in one request.
	memcachedListBytes = 1 << 20
	// memcachedListTimeout is the read timeout during a listing.
	memcachedListTimeout = 10 * time.Second
)

// Scan implements fleet.List: memcached lists its keys (lru_crawler metadump), and their records are fetched in
// batches for stamp and size. It needs memcached 1.6.9. Records on a server that their key does not belong to, and
// items that are not records, are skipped. So are records under a hashed key that do not contain the key's text.
//
// The listing walks memcached's hash table. A listing by LRU lists would skip items that are read or written
// meanwhile, because those lists are reordered. Before 1.6.19, memcached holds a lock while it writes a listing, so
// all keys are read before the first record is fetched. See memcachedList for where they are kept.
//
// A listing of keys alone fetches the records of hashed keys, for their text, and no others.
func (f *memcachedFleet) Scan(ctx context.Context, scan *fleet.Listing) error {
	var failed error
	for _, s := range f.servers {
		if scan.Former && s.IsDown() {
			continue
		}
		more, err := f.scanServer(ctx, s, scan)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil && failed != nil:
			failed = fmt.Errorf("%w; %w", failed, err)
		case err != nil:
			failed = err
		case !more:
			return failed
		}
	}
	return failed
}

// ForeignKeys calls fn with the key of every item in the first server, until fn returns false. It is
// meant for a server that another program has filled. It returns the same errors as a kvadapter.Scanner.
func (m *Store) ForeignKeys(ctx context.Context, fn func(key []byte) bool) error {
	s := m.Current().servers[0]
	list := memcachedList{bound: memcachedListBound, foreign: true}
	for more := true; more; more = list.next() {
		if err := s.list(ctx, &list); err != nil {
			return err
		}
		for rest := list.entries.Tail; len(rest) > 0; { // without a file, nothing is spilled
			var entry []byte
			entry, rest = cutListEntry(rest)
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if !fn(entry[listHead:]) {
				return nil
			}
		}
	}
	return nil
}

// scanServer scans one server, and reports whether the scan should continue.
func (f *memcachedFleet) scanServer(ctx context.Context, s *memcachedServer, scan *fleet.Listing) (bool, error) {
	list := memcachedList{file: f.spill, bound: memcachedListBound, wanted: scan.Wanted}
	defer list.entries.Free()
	for ranges := true; ranges; ranges = list.next() {
		if err := s.list(ctx, &list); err != nil {
			return true, err
		}
		for entries, err := range list.pieces {
			if err != nil {
				return true, s.Unavailable(err.Error())
			}
			if more, err := f.visit(ctx, s, entries, scan); !more || err != nil {
				return more, err
			}
		}
	}
	return true, nil
}

// visit passes listed keys to scan, and reports whether to continue.
func (f *memcachedFleet) visit(ctx context.Context, s *memcachedServer, entries []byte, scan *fleet.Listing) (bool, error) {
	for rest := entries; len(rest) > 0; {
		var batch []string
		for size := 0; len(rest) > 0 && len(batch) < memcachedBatch && size < memcachedListBytes; {
			var entry []byte
			entry, rest = cutListEntry(rest)
			name := entry[listHead:]
			switch {
			case f.pick(string(name)) != s:
			case !scan.KeysOnly || name[0] == memcachedHashed:
				batch = append(batch, string(name))
				size += int(binary.LittleEndian.Uint32(entry[1:]))
			case ctx.Err() != nil:
				return true, context.Cause(ctx)
			case !scan.Each(attune.Key{Text: name}, base.Stamp{}, 0):
				return false, nil
			}
		}
		if len(batch) == 0 {
			continue
		}
		var items map[string]*memcache.Item
		err := s.call(ctx, func() (err error) {
			items, err = s.client.GetMulti(batch)
			return err
		})
		if err != nil {
			return true, err
		}
		for name, item := range items {
			text, rec, ok := parseMemcachedRecord(item.Value)
			if !ok || (text == nil) == (name[0] == memcachedHashed) {
				continue
			}
			if text == nil {
				text = []byte(name)
			}
			if scan.Wanted != nil && !scan.Wanted(text) { // a hashed key was not filtered yet
				continue
			}
			if !scan.Each(attune.Key{Text: text, Hash: hashInName(name)}, rec.Stamp, len(rec.Value)) {
				return false, nil
			}
		}
	}
	return true, nil
}

// Items implements Counter.
func (m *Store) Items(ctx context.Context) (int64, error) {
	var sum int64
	for _, s := range m.Current().servers {
		n, err := s.items(ctx)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}

// items returns a server's item count, and records its clock and start time.
func (s *memcachedServer) items(ctx context.Context) (int64, error) {
	if s.gauge.proxies.Load() {
		return 0, fmt.Errorf("%w: %w", base.ErrNoStats, s.Unavailable("it is a proxy"))
	}
	figures := map[string]int64{"curr_items": -1, "time": 0, "uptime": -1}
	err := s.ask(ctx, "stats", s.timeout, func(line []byte) (bool, error) {
		if bytes.Equal(line, memcachedEnd) {
			return false, nil
		}
		name, digits, ok := stat.Parse(line)
		if !ok {
			return false, s.badResponse(line)
		}
		if _, wanted := figures[name]; wanted {
			n, err := strconv.ParseInt(digits, 10, 64)
			if err != nil || n < 0 {
				return false, s.badResponse(line)
			}
			figures[name] = n
		}
		return true, nil
	})
	if errors.Is(err, errNoAnswer) {
		return 0, fmt.Errorf("%w: %w", base.ErrNoStats, err)
	}
	if err != nil {
		return 0, err
	}
	if unix := figures["time"]; unix > 0 {
		s.setClock(unix)
		if up := figures["uptime"]; up >= 0 {
			// Both are in seconds, and not read at one instant.
			if was := s.started.Swap(unix - up); was != 0 && unix-up > was+1 {
				s.restarts.Add(1)
			}
		}
	}
	if figures["curr_items"] < 0 {
		return 0, fmt.Errorf("%w: %w", base.ErrNoStats, s.Unavailable("its stats lack curr_items"))
	}
	return figures["curr_items"], nil
}

// Restarts implements Expirer.
func (m *Store) Restarts() (n int64) {
	for _, s := range m.Current().servers {
		n += s.restarts.Load()
	}
	return n
}

var memcachedEnd = []byte("END")

// list reads the server's keys into l. It tries again while the server is busy.
func (s *memcachedServer) list(ctx context.Context, l *memcachedList) error {
	if s.gauge.proxies.Load() {
		return s.Unavailable("it cannot list its keys, as it is a proxy")
	}
	err := crawler.Retry(ctx, func() error {
		l.begin()
		return s.ask(ctx, crawler.Command, memcachedListTimeout, func(line []byte) (bool, error) {
			return s.addListLine(line, l)
		})
	})
	if errors.Is(err, crawler.ErrBusy) {
		return s.Unavailable(err.Error())
	}
	return err
}

// addListLine adds one line of a listing to l, and reports whether more lines follow.
func (s *memcachedServer) addListLine(line []byte, l *memcachedList) (more bool, err error) {
	more, err = crawler.Parse(line, func(it crawler.Item) {
		hashed := it.Key[0] == memcachedHashed && verbatim(it.Key[1:])
		if verbatim(it.Key) || hashed || l.foreign {
			l.add(it.Key, it.Size)
		}
	})
	if !errors.Is(err, crawler.ErrNoListing) {
		return more, err
	}
	switch {
	case string(line) == notInBinary:
		return false, s.Unavailable("it cannot list its keys over the binary protocol, which SASL requires")
	case bytes.Contains(line, []byte("not allowed")):
		return false, s.Unavailable(fmt.Sprintf("it cannot list its keys: %q; start memcached without -X (--disable-dumping)", line))
	case bytes.Contains(line, []byte("disabled")):
		return false, s.Unavailable(fmt.Sprintf("it cannot list its keys: %q; start memcached without no_lru_crawler", line))
	case bytes.HasPrefix(line, []byte("ERROR")), bytes.HasPrefix(line, []byte("CLIENT_ERROR")), bytes.HasPrefix(line, []byte("BADCLASS")):
		const causes = "it may be a proxy, a hosted service that blocks this command, or a memcached before 1.6.9"
		return false, s.Unavailable(fmt.Sprintf("it cannot list its keys: %q; it rejects lru_crawler metadump: %s", line, causes))
	}
	return false, s.badResponse(line)
}

// ask sends a command that gomemcache does not have, on a connection of its own, and passes each
// response line to fn until it returns false. timeout applies to each read and write.
func (s *memcachedServer) ask(ctx context.Context, command string, timeout time.Duration, fn func(line []byte) (more bool, err error)) error {
	waiter := slotWaiter{server: s}
	defer waiter.end()
	for start := time.Now(); ; waiter.wait() {
		err := s.askOnce(ctx, command, timeout, fn)
		if !errors.Is(err, errTooManyConns) || time.Since(start) >= s.timeout || ctx.Err() != nil {
			return err
		}
	}
}

func (s *memcachedServer) askOnce(ctx context.Context, command string, timeout time.Duration, fn func(line []byte) (more bool, err error)) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	dialling, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	nc, err := s.connect(dialling)
	if err == nil {
		defer nc.Close()
		stop := context.AfterFunc(ctx, func() { nc.Close() })
		defer stop()
		err = exchange(&deadlineConn{nc, timeout}, command, fn)
	}
	if deadline, ok := ctx.Deadline(); ok && err != nil && !time.Now().Before(deadline) {
		<-ctx.Done() // a dial sees the deadline before the context does, and the server is not to blame
	}
	var op *net.OpError
	switch {
	case err == nil || errors.Is(err, base.ErrUnavailable) || errors.Is(err, crawler.ErrBusy):
		return err
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return s.Unavailable(fmt.Sprintf("no answer within %v", timeout))
	case dialling.Err() != nil, errors.Is(err, context.DeadlineExceeded): // a dial may see its deadline first
		return s.Unavailable(fmt.Sprintf("no connection within %v", s.timeout))
	case errors.Is(err, errTooManyConns), errors.Is(err, errNoAnswer):
		return fmt.Errorf("backend %s: %w: %w", s.Addr, base.ErrUnavailable, err)
	case errors.Is(err, io.EOF):
		return s.Unavailable(errCutOff.Error())
	case errors.As(err, &op):
		return s.Unavailable(op.Err.Error())
	}
	return s.Unavailable(err.Error())
}

// memcachedLine is the longest line of a response, and the size of the read buffer, in bytes. A key of 250 bytes,
// quoted, and its fields are about a KiB.
const memcachedLine = 64 << 10

var errLongLine = fmt.Errorf("it answered with a line longer than %d bytes", memcachedLine)

var errCutOff = errors.New("it closed the connection in the middle of an answer")

// errNoAnswer is how a proxy such as twemproxy rejects a command that it does not know.
var errNoAnswer = errors.New("it closed the connection without an answer")

// exchange sends a command on nc, and passes each response line to fn until fn returns false.
func exchange(nc net.Conn, command string, fn func(line []byte) (more bool, err error)) error {
	_, failed := io.WriteString(nc, command+"\r\n") // read even if this fails: the server may have sent a reason
	in := bufio.NewReaderSize(nc, memcachedLine)
	if _, err := in.Peek(1); errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
		return fmt.Errorf("%w to %q, which a proxy may not support", errNoAnswer, command)
	} else if err != nil {
		return cmp.Or(failed, err)
	}
	for more := true; more; {
		line, err := in.ReadSlice('\n')
		if errors.Is(err, bufio.ErrBufferFull) {
			return errLongLine
		}
		if err != nil {
			return cmp.Or(failed, err)
		}
		line = bytes.TrimSuffix(line[:len(line)-1], []byte{'\r'})
		if bytes.Equal(line, tooManyConns) {
			return errTooManyConns
		}
		more, err = fn(line)
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *memcachedServer) badResponse(line []byte) error {
	return s.Unavailable(fmt.Sprintf("it answered %.80q", line))
}

// deadlineConn gives each Read and Write a deadline.
type deadlineConn struct {
	net.Conn
	timeout time.Duration
}

// Read implements net.Conn.
func (c *deadlineConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.timeout)) // fails if closed, as the read will
	return c.Conn.Read(p)
}

// Write implements net.Conn.
func (c *deadlineConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.timeout))
	return c.Conn.Write(p)
}
