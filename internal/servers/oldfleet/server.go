package oldfleet

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/servers/serveraddr"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// tripRequests limits the requests of one round trip, and tripBytes roughly their size: all
	// are written before a response is read.
	tripRequests = 64
	tripBytes    = 64 << 10
	// maxTrips limits the concurrent round trips to a server. There is one per tripRequests
	// queued requests, and at least one.
	maxTrips = 4
	// downAfter is the number of consecutive failed round trips after which a server counts as
	// down, and probeEvery the interval of the probes from then on.
	downAfter  = 3
	probeEvery = 100 * time.Millisecond
	// bytesPerTimeout is the number of bytes that must be transferred within the timeout. After that many, the deadline
	// is extended.
	bytesPerTimeout = 1 << 20
	// trustedIdle is how long a connection may have been idle for a write to be sent on it without a ping.
	trustedIdle = 100 * time.Millisecond
	// handshakeTimeouts is how many timeouts a connection with TLS or a login may take, as these add round trips.
	handshakeTimeouts = 3
	// maxValue is the largest value that any memcached server can store, in bytes.
	maxValue = 1 << 30
)

// Server is one memcached server.
type Server struct {
	Addr string

	url         kvadapter.ForeignMemcached
	shakesHands bool // url has TLS or a login

	dialer   serveraddr.Dialer
	dial     dialFunc // that of dialer, unless the network is simulated
	timeout  time.Duration
	ctx      context.Context
	cancel   context.CancelFunc
	running  sync.WaitGroup
	failures atomic.Int32 // consecutive failed round trips
	errors   atomic.Int64 // failed requests

	mu      sync.Mutex // guards the rest
	waiting []*Request
	trips   int // goroutines that make round trips
	idle    []*conn
	down    bool
	closed  bool
	drains  bool // connections are closed when they become idle

	open                   map[*conn]string // the local address of each connection
	dialsBegun, dialsEnded int64
}

func newServer(addr string, timeout time.Duration) *Server {
	s := &Server{Addr: addr, timeout: timeout, open: make(map[*conn]string)}
	s.dial = s.dialer.DialContext
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Down reports whether requests fail at once, as the server does not respond to probes.
func (s *Server) Down() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.down
}

// Errors returns the number of failed requests.
func (s *Server) Errors() int64 { return s.errors.Load() }

// Timeout returns the timeout of a round trip.
func (s *Server) Timeout() time.Duration { return s.timeout }

func (s *Server) drain() {
	s.mu.Lock()
	s.drains = true
	idle := s.idle
	s.idle = nil
	s.mu.Unlock()
	for _, c := range idle {
		c.Close()
	}
}

func (s *Server) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.cancel()
	s.drain()
	s.running.Wait()
	s.dialer.Close()
}

// add queues r.
func (s *Server) add(r *Request) {
	r.queued = time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down || s.closed {
		s.errors.Add(1)
		r.Err = ErrDown
		r.done.Done()
		return
	}
	s.waiting = append(s.waiting, r)
	if s.trips == 0 || (s.trips < maxTrips && len(s.waiting) >= s.trips*tripRequests) {
		s.trips++
		s.running.Go(s.run)
	}
}

// run makes round trips until the queue is empty.
func (s *Server) run() {
	var batch []*Request
	for {
		batch = s.nextBatch(batch[:0])
		if len(batch) == 0 {
			return
		}
		err := s.exchange(batch)
		s.recordResult(err)
		for i, r := range batch {
			if r.Err != nil {
				s.errors.Add(1)
			}
			batch[i] = nil
			r.done.Done()
		}
	}
}

// nextBatch removes the next batch from the queue. If the batch is empty, the calling goroutine no longer counts in
// trips, and must return.
func (s *Server) nextBatch(batch []*Request) []*Request {
	s.mu.Lock()
	defer s.mu.Unlock()
	size := 0
	for _, r := range s.waiting {
		size += len(r.Key) + len(r.Item.Value) + 64
		if r.Verb == Pass {
			size += len(r.Op.Value)
		}
		if n := len(batch); n == tripRequests || (n > 0 && size > tripBytes) {
			break
		}
		batch = append(batch, r)
	}
	if len(batch) == 0 {
		s.trips--
	}
	rest := copy(s.waiting, s.waiting[len(batch):])
	clear(s.waiting[rest:])
	s.waiting = s.waiting[:rest]
	return batch
}

// recordResult records the result of a round trip.
func (s *Server) recordResult(err error) {
	if err == nil {
		s.failures.Store(0)
		return
	}
	if s.failures.Add(1) < downAfter {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down || s.closed {
		return
	}
	s.down = true
	for _, r := range s.waiting {
		s.errors.Add(1)
		r.Err = ErrDown
		r.done.Done()
	}
	clear(s.waiting)
	s.waiting = s.waiting[:0]
	s.running.Go(s.probe)
}

// probe runs until the server responds.
func (s *Server) probe() {
	ticks := time.NewTicker(probeEvery)
	defer ticks.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-ticks.C:
		}
		c, err := s.connect()
		if err != nil {
			continue
		}
		err = c.ping(s.timeout)
		if err != nil {
			c.Close()
			continue
		}
		s.failures.Store(0)
		s.mu.Lock()
		s.down = false
		s.mu.Unlock()
		s.put(c)
		return
	}
}

// exchange executes a batch. It stores the result in each request. err is set if the server did not respond.
func (s *Server) exchange(batch []*Request) (err error) {
	now := time.Now()
	left := batch
	if s.failures.Load() > 0 && now.Sub(batch[0].queued) > s.timeout { // earlier ones have timed out
		err = fmt.Errorf("%s: no response within %v", s.Addr, s.timeout)
		for _, r := range batch {
			r.Err = err
		}
		return err
	}
	for {
		changes := slices.ContainsFunc(left, (*Request).changes)
		c := s.get()
		if c != nil && changes && time.Since(c.lastUsed) > trustedIdle && c.ping(s.timeout) != nil {
			c.Close() // the server has restarted, or closed an idle connection, and a write has only one attempt
			c = nil
		}
		used := c != nil
		if c == nil {
			c, err = s.connect()
			if err != nil {
				break
			}
		}
		stop := context.AfterFunc(s.ctx, func() { c.Close() })
		var done int
		done, err = c.exchange(left, s.timeout)
		stop()
		left = left[done:]
		if err == nil {
			s.put(c)
			return nil
		}
		c.Close()
		var timeout net.Error
		timedOut := errors.As(err, &timeout) && timeout.Timeout()
		if !used || timedOut || time.Since(now) > s.timeout || s.ctx.Err() != nil || changes {
			break
		}
		// The connection broke while it was idle: retry with another.
	}
	err = fmt.Errorf("%s: %w", s.Addr, err)
	for _, r := range left {
		r.Err = err
	}
	return err
}

// get returns an idle connection, or nil.
func (s *Server) get() *conn {
	for {
		c := s.popIdle()
		if c == nil || !s.dialer.Outdated(c.RemoteAddr()) {
			return c
		}
		c.Close()
	}
}

func (s *Server) popIdle() *conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(s.idle)
	if n == 0 {
		return nil
	}
	c := s.idle[n-1]
	s.idle = s.idle[:n-1]
	return c
}

func (s *Server) put(c *conn) {
	c.lastUsed = time.Now()
	s.mu.Lock()
	keeps := !s.drains && len(s.idle) < maxTrips
	if keeps {
		s.idle = append(s.idle, c)
	}
	s.mu.Unlock()
	if !keeps {
		c.Close()
	}
}

func (s *Server) connect() (*conn, error) {
	timeout := s.timeout
	if s.shakesHands {
		timeout *= handshakeTimeouts
	}
	return dialPatiently(s.ctx, timeout, s.connectOnce)
}

// connectOnce is one attempt of connect.
func (s *Server) connectOnce(ctx context.Context) (*conn, error) {
	s.mu.Lock()
	s.dialsBegun++
	s.mu.Unlock()
	nc, err := s.dial(ctx, network(s.Addr), s.Addr)
	if err == nil {
		nc = &patientConn{Conn: nc}
	}
	if err == nil && s.shakesHands {
		nc, err = s.url.Handshake(ctx, nc)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dialsEnded++
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: nc, server: s, in: bufio.NewReaderSize(nc, 16<<10)}
	s.open[c] = nc.LocalAddr().String()
	return c, nil
}

// conn is a connection to a server.
type conn struct {
	net.Conn
	in       *bufio.Reader
	out      []byte
	server   *Server
	lastUsed time.Time // when it became idle
	release  release   // of the server, once a request was made
}

// Close may be called more than once. The caller must not hold the mutex of the server.
func (c *conn) Close() error {
	err := c.Conn.Close()
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	delete(c.server.open, c)
	return err
}

func (c *conn) ping(timeout time.Duration) error {
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if _, err := io.WriteString(c, "mn\r\n"); err != nil {
		return err
	}
	_, err := c.in.ReadSlice('\n') // any response proves that it is alive
	return err
}

// exchange sends requests and reads the responses. done is the number of completed requests.
func (c *conn) exchange(batch []*Request, timeout time.Duration) (done int, err error) {
	if err := c.learnRelease(timeout); err != nil {
		return 0, err
	}
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return 0, err
	}
	c.out = c.out[:0]
	for _, r := range batch {
		r.sent, r.Err = c.release.admit(r)
		if r.sent {
			c.out = r.append(c.out, c.release)
		}
	}
	for rest := c.out; len(rest) > 0; { // large values take time
		n, err := c.Write(rest[:min(len(rest), bytesPerTimeout)])
		if err != nil {
			return 0, err
		}
		rest = rest[n:]
		if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
			return 0, err
		}
	}
	if cap(c.out) > 2*tripBytes {
		c.out = nil
	}
	moved := 0
	for i, r := range batch {
		if !r.sent {
			continue
		}
		n, err := r.read(c.in)
		if err != nil {
			return i, err
		}
		moved += n
		if moved > bytesPerTimeout {
			moved = 0
			if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
				return i + 1, err
			}
		}
	}
	return len(batch), nil
}

// append appends r in wire format. Keys that the text protocol does not support are sent in base64.
func (r *Request) append(dst []byte, v release) []byte {
	if r.Verb == Flush {
		return append(dst, "flush_all\r\n"...)
	}
	if r.Verb == Pass {
		return r.appendPass(dst, v)
	}
	dst = append(dst, [...]string{Get: "mg ", Look: "mg ", Delete: "md ", Set: "ms "}[r.Verb]...)
	encoded := needsBase64(r.Key)
	if encoded {
		dst = base64.StdEncoding.AppendEncode(dst, r.Key)
	} else {
		dst = append(dst, r.Key...)
	}
	if r.Verb == Set {
		dst = strconv.AppendInt(append(dst, v.sizePrefix()...), int64(len(r.Item.Value)), 10)
		dst = strconv.AppendUint(append(dst, " F"...), uint64(r.Item.Flags), 10)
		dst = strconv.AppendInt(append(dst, " T"...), v.exptime(r.Item.TTL), 10)
	}
	if encoded {
		dst = append(dst, " b"...)
	}
	switch r.Verb {
	case Get:
		dst = append(dst, " v f t"...)
	case Look:
		dst = append(dst, " t"...) // memcached before 1.6.18 rejects an mg without a flag
	case Set:
		dst = append(append(dst, "\r\n"...), r.Item.Value...)
	}
	return append(dst, "\r\n"...)
}

// needsBase64 reports whether a key has a byte that would end it in a command.
func needsBase64(key []byte) bool { return bytes.ContainsAny(key, " \r\n\x00") }

// read reads the response to r, and returns its size. After an error the rest of the connection
// cannot be parsed.
func (r *Request) read(in *bufio.Reader) (size int, err error) {
	line, err := in.ReadSlice('\n')
	if err != nil {
		return 0, err
	}
	line = bytes.Clone(bytes.TrimRight(line, "\r\n")) // the next read overwrites the buffer
	if r.Verb == Pass && r.isClassic() {
		return r.Reply.readClassic(in, line)
	}
	if r.Verb == Pass {
		return r.Reply.read(in, line)
	}
	code, rest, _ := bytes.Cut(line, []byte{' '})
	switch string(code) {
	case "VA":
		return r.readValue(in, rest)
	case "HD", "OK": // some versions respond with OK
		r.Found = r.Verb != Flush
	case "EN", "NF":
	case "ERROR":
		r.Err = fmt.Errorf("%w: no meta commands; memcached 1.6 or newer is required", ErrRefused)
	case "SERVER_ERROR", "CLIENT_ERROR", "NS":
		r.Err = fmt.Errorf("%w: unexpected response %.80q", ErrRefused, line)
	default:
		return 0, fmt.Errorf("unexpected response %.80q", line)
	}
	return len(line), nil
}

// readValue reads a value. rest is the remainder of its VA line: the size and the flags. An item that was invalidated,
// or that is a placeholder for a value that a client is computing, counts as absent.
func (r *Request) readValue(in *bufio.Reader, rest []byte) (int, error) {
	fields := bytes.Fields(rest)
	if r.Verb != Get || len(fields) == 0 {
		return 0, fmt.Errorf("invalid value line: %.80q", rest)
	}
	value, err := readBlock(in, fields[0])
	if err != nil {
		return 0, err
	}
	it, good := Item{}, true
	for _, f := range fields[1:] {
		number := string(f[1:])
		switch f[0] {
		case 'f':
			flags, bad := strconv.ParseUint(number, 10, 32)
			it.Flags, err = uint32(flags), errors.Join(err, bad)
		case 't':
			ttl, bad := strconv.ParseInt(number, 10, 64)
			if ttl == 0 {
				good = false // it is about to expire
			}
			it.TTL, err = max(ttl, 0), errors.Join(err, bad)
		case 'X':
			good = false
		case 'Z', 'W':
			good = good && len(value) > 0
		}
	}
	if err != nil {
		return 0, fmt.Errorf("invalid value line: %.80q", rest)
	}
	if good {
		it.Value = value
		r.Item, r.Found = it, true
	}
	return len(value), nil
}
