package memcached

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/internal/transport/rawio"
	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
	"github.com/attunekv/attune/kvadapter/internal/serverstate"
)

// memcachedServer is one server: its client, health and counters.
type memcachedServer struct {
	serverstate.State
	options memcachedOptions
	access  memcachedAccess
	timeout time.Duration
	client  *memcache.Client // for reads
	large   connPool         // for writes of Large or more, and reads that expect that size
	pipe    memcachedPipe    // for the other records, and deletions
	side    sideConn         // for statistics, and probes of records
	loops   loopSockets      // for the small records that event loops read
	// busy has a token for each call in flight, except those of pipe. Without a bound, a thousand
	// sessions would dial a thousand connections, and close all but max_idle of them a moment
	// later, again and again.
	busy  chan struct{}
	files *FilePool // may be nil
	calls callFiles

	slots connectionSlots
	names memcachedNames
	gauge memcachedGauge

	reclaiming atomic.Bool
	limit      memcachedLimit
	created    time.Time
	clock      atomic.Int64 // the server's unix time in seconds at created; 0: not queried yet
	noMeta     atomic.Int64 // mg is not sent before this time, in nanoseconds since created
	apartUntil atomic.Int64 // likewise, keys share no get before this time
	retired    atomic.Bool  // set by close: connections are not kept after use
	started    atomic.Int64 // when the server started, in its own unix seconds; 0: unknown

	timedOut atomic.Int64 // calls that timed out
	retries  atomic.Int64 // calls repeated because an idle connection had died
	dials    atomic.Int64 // connection attempts
	restarts atomic.Int64 // restarts that were detected
}

func newMemcachedServer(addr string, o memcachedOptions, access memcachedAccess) *memcachedServer {
	timeout, maxIdle := o.Timeout, o.maxIdle
	s := &memcachedServer{
		options: o,
		access:  access,
		created: time.Now(),
		timeout: timeout,
		busy:    make(chan struct{}, maxIdle),
		calls:   callFiles{readTurn: make(chan struct{}, 1), idleLoans: make(chan struct{}, maxIdle)},
		side:    sideConn{turn: make(chan struct{}, 1)},
		gauge:   memcachedGauge{turn: make(chan struct{}, 1)},
	}
	s.client = memcache.NewFromSelector(&memcachedAddr{addr})
	s.client.Timeout = timeout
	s.client.MaxIdleConns = maxIdle
	s.client.DialContext = s.dialClient
	s.pipe.open(s)
	s.large = connPool{server: s, dial: s.dialLarge, buffer: 8 << 10} // most of a large value bypasses it
	s.side.connPool = connPool{server: s, dial: s.dialAside, buffer: 16 << 10}
	s.loops.setLimit(math.MaxInt32)
	s.Open(addr, s.ping)
	return s
}

// memcachedAddr is a server's address as written, and the selector that always
// picks it. gomemcache's ServerList would look names up once, at the start.
type memcachedAddr struct{ addr string }

// Network implements net.Addr.
func (a *memcachedAddr) Network() string {
	if strings.HasPrefix(a.addr, "/") {
		return "unix"
	}
	return "tcp"
}

// String implements net.Addr.
func (a *memcachedAddr) String() string { return a.addr }

// PickServer implements memcache.ServerSelector.
func (a *memcachedAddr) PickServer(string) (net.Addr, error) { return a, nil }

// Each implements memcache.ServerSelector.
func (a *memcachedAddr) Each(fn func(net.Addr) error) error { return fn(a) }

// call runs op, a request that is safe to repeat. It converts the error to one that the
// Backend interface specifies: nil, ErrNotFound, an error that wraps one of the sentinels, or the cause of ctx.
func (s *memcachedServer) call(ctx context.Context, op func() error) error {
	return s.callOn(ctx, readFile, func(fileKind) error { return op() })
}

// callOn is call with a choice of the file that op uses if it has no borrowed one.
func (s *memcachedServer) callOn(ctx context.Context, own fileKind, op func(fileKind) error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := s.RejectIfDown(1); err != nil { // do not queue behind calls that hang
		return err
	}
	file, err := s.files.acquire(ctx, s, own)
	if err != nil {
		return err
	}
	defer s.files.release(s, file)
	if err := s.acquire(ctx); err != nil {
		return err
	}
	defer func() { <-s.busy }()
	if err := s.RejectIfDown(1); err != nil { // it went down meanwhile
		return err
	}
	start := time.Now()
	s.lookUp(start)
	err = op(file)
	for tries := 0; time.Since(start) < s.timeout; err = op(file) {
		switch {
		case diedIdle(err):
			s.retries.Add(1)
			s.dropIdle()
			continue
		case errors.Is(err, errTooManyConns):
			s.loops.hangUp()
			s.side.closeIdle()
			if s.slots.open.Load() == 0 {
				s.pipe.closeIdle()
			}
			s.slots.pause(tries)
			tries++
			continue
		}
		break
	}
	return s.finish(start, 1, err)
}

// finish records n calls that began together and ended with err, and returns the error of each.
func (s *memcachedServer) finish(start time.Time, n int, err error) error {
	took := time.Since(start)
	s.AddLatency(n, took)
	// Connections to a dead host only time out, so idle ones are dropped to spare the next call.
	// But a live server may ignore a single connection, as when it is at its connection limit.
	alive := s.AnsweredSince(start)
	if noAnswer(err) {
		s.timedOut.Add(int64(n))
	}
	if (noAnswer(err) && !alive) || s.retired.Load() {
		s.dropIdle()
	}
	if err == nil || errors.Is(err, memcache.ErrCacheMiss) {
		s.Answered(start.Add(took))
		if err != nil {
			err = base.ErrNotFound
		}
		return err
	}
	s.Errors.Add(int64(n))
	why := s.explain(err)
	switch {
	case isResponse(err) || !errors.Is(why, base.ErrUnavailable):
		s.Answered(start.Add(took))
	case !alive || !noAnswer(err):
		s.Failed(n, why)
	}
	return why
}

// isResponse reports whether err is a response of the server, which is therefore up.
func isResponse(err error) bool {
	return errors.Is(err, errTooManyConns) || isServerError(err)
}

// ping probes the server on a new connection.
func (s *memcachedServer) ping() error {
	s.dropIdle()
	if err := s.client.Ping(); err != nil && !isResponse(err) {
		return err
	}
	return nil
}

// Close releases the server: running calls continue, and keep no connection.
func (s *memcachedServer) Close() {
	s.Tasks.Close()
	s.names.dialer.Close()
	s.retired.Store(true)
	s.pipe.closeIdle() // if the pipe is in use, its user closes the connection
	s.dropIdle()
	s.files.remove(s)
}

// acquire takes a token of busy.
func (s *memcachedServer) acquire(ctx context.Context) error {
	select {
	case s.busy <- struct{}{}:
		return nil
	default:
	}
	timer := time.NewTimer(s.timeout)
	defer timer.Stop()
	select {
	case s.busy <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
		return s.allBusy()
	}
}

// allBusy counts and explains a call that got no connection in time.
func (s *memcachedServer) allBusy() error {
	s.Errors.Add(1)
	conns, limit := s.callLimit(), "max_idle"
	if conns < s.options.maxIdle {
		limit = "the limit of open files"
	}
	return s.Unavailable(fmt.Sprintf("all %d connections busy for %v; raise %s if the server has time left", conns, s.timeout, limit))
}

// dropIdle closes the connections that no call is using, and those of event loops. The client dials anew.
func (s *memcachedServer) dropIdle() {
	_ = s.client.Close()
	s.loops.hangUp()
	s.large.closeIdle()
	s.side.closeIdle()
}

// getMulti fetches names[i] into recs[i], or errs[i], for each i of idx. These are at most memcachedBatch.
func (s *memcachedServer) getMulti(ctx context.Context, names []string, idx []int, recs []base.Record, errs []error) {
	batch := fleet.PickAll(names, idx)
	s.Gets.Add(int64(len(idx)))
	var items map[string]*memcache.Item
	failed := s.call(ctx, func() (err error) {
		if len(batch) > 1 {
			items, err = s.client.GetMulti(batch)
			return err
		}
		item, err := s.client.Get(batch[0])
		if err == nil {
			items = map[string]*memcache.Item{batch[0]: item}
		}
		return err
	})
	for _, i := range idx { // a failed call returns the items received so far
		recs[i], errs[i] = base.Record{}, cmp.Or(failed, base.ErrNotFound)
		if item := items[names[i]]; item != nil {
			recs[i], errs[i] = s.record(item.Value)
		}
	}
}

// record returns the record in an item, or ErrNotFound if the item is not a record.
func (s *memcachedServer) record(item []byte) (base.Record, error) {
	_, rec, ok := parseMemcachedRecord(item)
	if !ok {
		s.Foreign.Add(1)
		return base.Record{}, base.ErrNotFound
	}
	s.Hits.Add(1)
	return rec, nil
}

// explain turns an error of the client into one line with the server, the cause and the remedy.
func (s *memcachedServer) explain(err error) error {
	text := err.Error()
	var (
		connect *memcache.ConnectTimeoutError
		op      *net.OpError
		no      denied
	)
	switch {
	case errors.As(err, &no):
		return s.Unavailable(no.Error())
	case errors.As(err, &connect), errors.Is(err, context.DeadlineExceeded):
		return s.Unavailable(fmt.Sprintf("no connection within %v", s.timeout))
	case noAnswer(err):
		return s.Unavailable(fmt.Sprintf("no answer within %v", s.timeout))
	case errors.Is(err, errTooManyConns):
		return s.Unavailable(errTooManyConns.Error())
	case errors.As(err, &op):
		return s.Unavailable(op.Err.Error()) // the rest names the address again
	}
	return s.Unavailable(strings.TrimPrefix(text, "memcache: "))
}

func (s *memcachedServer) tooLarge() error {
	return fmt.Errorf("backend %s: %w: raise memcached's item size limit (-I)", s.Addr, base.ErrTooLarge)
}

func (s *memcachedServer) full() error {
	s.reclaim()
	return fmt.Errorf("backend %s: %w: raise memcached's memory (-m)", s.Addr, base.ErrFull)
}

// noAnswer reports whether err is a timeout, as opposed to a refused or broken connection.
func noAnswer(err error) bool {
	var connect *memcache.ConnectTimeoutError
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.As(err, &connect)
}

// diedIdle reports whether err only means that a connection died after its last call (the server restarted, or
// closed it for being idle). The request should then be repeated on another connection. All requests of this
// backend are safe to repeat: a Get changes nothing, and Put and Delete are idempotent.
func diedIdle(err error) bool {
	var died *diedIdleError
	return errors.As(err, &died)
}

// diedIdleError wraps any error other than a timeout on a connection that served calls before.
type diedIdleError struct{ error }

func (e *diedIdleError) Unwrap() error { return e.error }

// dialWithin dials with the timeout of a request, as gomemcache does.
func (s *memcachedServer) dialWithin(ctx context.Context, dial func(context.Context) (*memcachedConn, error)) (*memcachedConn, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	nc, err := dial(ctx)
	if timeout, ok := err.(net.Error); ok && timeout.Timeout() {
		return nil, &memcache.ConnectTimeoutError{Addr: &memcachedAddr{s.Addr}}
	}
	return nc, err
}

// dialClient implements memcache.Client.DialContext.
func (s *memcachedServer) dialClient(ctx context.Context, _, _ string) (net.Conn, error) {
	return s.dialPooled(ctx, s.large.closeIdle)
}

func (s *memcachedServer) dialLarge(ctx context.Context) (*memcachedConn, error) {
	return s.dialPooled(ctx, func() { _ = s.client.Close() })
}

// dialPooled makes a connection for the gomemcache client or for large values. If callLimit or the server allow no
// further one, closeOthers closes the idle connections of the other kind.
func (s *memcachedServer) dialPooled(ctx context.Context, closeOthers func()) (*memcachedConn, error) {
	if !s.slots.mayDial() {
		closeOthers()
	}
	if !s.slots.mayDial() {
		return nil, errTooManyConns
	}
	s.slots.open.Add(1) // before the dial, so that concurrent ones count each other
	if s.hasSurplus() {
		s.files.lendIdle(s) // else reads of small and large values would close each other's connection in turn
	}
	if s.hasSurplus() {
		closeOthers()
	}
	nc, err := s.dial(ctx)
	if err != nil {
		s.slots.open.Add(-1)
		return nil, err
	}
	nc.closed = func() { s.slots.open.Add(-1) }
	return nc, nil
}

// connect connects, with TLS and SASL if configured.
func (s *memcachedServer) connect(ctx context.Context) (net.Conn, error) {
	nc, err := s.dialSocket(ctx)
	if err != nil || s.access == (memcachedAccess{}) {
		return nc, err
	}
	return s.handshake(ctx, nc)
}

// dialSocket opens a plain connection to the server.
func (s *memcachedServer) dialSocket(ctx context.Context) (net.Conn, error) {
	s.dials.Add(1)
	addr := memcachedAddr{s.Addr}
	if s.names.dial != nil {
		return s.names.dial(ctx, addr.Network(), s.Addr)
	}
	return s.names.dialer.DialContext(ctx, addr.Network(), s.Addr)
}

// dial makes a connection for requests.
func (s *memcachedServer) dial(ctx context.Context) (*memcachedConn, error) {
	nc, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	if s.limit.wanted.Load() {
		s.Tasks.Run(&s.limit.asking, s.queryLimit)
	}
	return s.timed(ctx, nc), nil
}

// timed gives the requests on a new connection their timeout. The first one has the deadline of ctx.
func (s *memcachedServer) timed(ctx context.Context, nc net.Conn) *memcachedConn {
	if deadline, ok := ctx.Deadline(); ok {
		_ = nc.SetDeadline(deadline) // cannot fail on an open connection
	}
	return &memcachedConn{Conn: rawio.Conn(nc), server: s, timeout: s.timeout}
}
