package controller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/failure"
)

// server accepts the connections of clients, up to the limits, does the I/O of their sessions, and
// drains them.
type server struct {
	env          *env
	certificates *certificates
	newSession   func(*counters) *session

	listeners  []net.Listener
	accepting  sync.WaitGroup // one per listener
	loops      []*loop        // empty where connections have goroutines
	batched    atomic.Int32   // whether they make socket calls together: see newTurn
	background sync.WaitGroup // connections on goroutines, detached streams

	lingering  atomic.Bool  // no longer ready, but commands are executed
	drainUntil atomic.Int64 // unix nanoseconds, set before env.draining

	queues     *queues
	counts     connCounts
	handshakes handshakeCounts

	mu    sync.Mutex
	conns map[uint64]*connInfo // guarded by mu
	hosts map[string]int       // how many connections each has; guarded by mu
}

// connCounts count the connections of clients.
type connCounts struct {
	lastID             atomic.Uint64
	open               atomic.Int64
	accepted, rejected atomic.Uint64
	idle               atomic.Uint64 // closed by idle-timeout
	aborted            atomic.Int64  // closed at the end of the drain before all their commands were answered
}

// handshakeCounts count the TLS handshakes of clients.
type handshakeCounts struct {
	running               atomic.Int64
	full, resumed, failed atomic.Uint64
}

// connInfo is the state of a connection that is used outside its session.
type connInfo struct {
	remote, local string
	rule          readRule     // of the port
	active        atomic.Int64 // unix seconds of the last input
	conn          net.Conn     // nil if an event loop serves it
}

func newServer(e *env, certs *certificates, newSession func(*counters) *session) *server {
	return &server{
		env: e, certificates: certs, newSession: newSession, queues: newQueues(e),
		conns: make(map[uint64]*connInfo), hosts: make(map[string]int),
	}
}

// connSession returns the session of a connection, which shares the queues with the others.
func (srv *server) connSession(c *counters) *session {
	s := srv.newSession(c)
	s.queues = srv.queues
	return s
}

// openLoops starts the event loops. alone is that of the shard: see loop.pollTimeout.
func (srv *server) openLoops(alone bool) (err error) {
	if !srv.env.cfg.goroutines && srv.env.cfg.sim.Net == nil { // epoll needs real sockets
		srv.loops, err = newLoops(srv, alone)
	}
	return err
}

// addrs lists the client addresses, as bound.
func (srv *server) addrs() []string {
	var addrs []string
	for _, l := range srv.listeners {
		addrs = append(addrs, boundAddr(l))
	}
	return addrs
}

// boundAddr returns the address of l in the format of the settings.
func boundAddr(l net.Listener) string {
	if t, ok := l.(*tlsListener); ok {
		return "tls:" + boundAddr(t.Listener)
	}
	if l.Addr().Network() == "unix" {
		return "unix:" + l.Addr().String()
	}
	return l.Addr().String()
}

// retime applies an idle timeout to connections that wait for their clients.
func (srv *server) retime(idle time.Duration) {
	for _, l := range srv.loops {
		l.wake()
	}
	until := time.Time{} // never
	if idle > 0 {
		until = time.Now().Add(idle)
	}
	srv.mu.Lock()
	defer srv.mu.Unlock()
	for _, info := range srv.conns {
		if info.conn != nil {
			info.conn.SetDeadline(until)
		}
	}
}

const (
	// lastRead is how long a drain waits for commands in transit to an idle session.
	lastRead = 10 * time.Millisecond
	// drainGrace is how long after that a session rejects commands before it is closed. If it were
	// closed at once, a client that has just sent a command would not know whether it was executed.
	drainGrace = 200 * time.Millisecond
)

// errLeaving: the command was not executed.
var errLeaving = failure.Draining

// drain returns when all connections have ended, within DrainTimeout and until ctx ends. Then it calls
// finish, with the time at which it began to reject commands. At the deadline it cancels the context
// of all commands, which must end finish as well.
func (srv *server) drain(ctx context.Context, finish func(began time.Time)) error {
	srv.drainUntil.Store(time.Now().Add(srv.env.inUse().DrainTimeout).UnixNano())
	srv.linger(ctx)
	srv.env.draining.Store(true)
	srv.env.log.Info("draining", zap.Int64("connections", srv.counts.open.Load()), zap.Stringer("timeout", srv.env.inUse().DrainTimeout))
	stop := context.AfterFunc(ctx, func() { srv.drainUntil.Store(time.Now().UnixNano()) })
	defer stop()
	srv.stopAccepting()

	ended := make(chan struct{})
	go func() {
		defer close(ended)
		began := time.Now()
		for _, l := range srv.loops {
			l.wake()
		}
		srv.wakeConns()
		for _, l := range srv.loops {
			<-l.done
		}
		srv.background.Wait()
		finish(began)
	}()
	for expired := false; ; {
		select {
		case <-ended:
			if cut := srv.counts.aborted.Load(); cut > 0 {
				return fmt.Errorf("drain: %d connections did not finish in time", cut)
			}
			return nil
		case <-time.After(50 * time.Millisecond):
			if !expired && time.Now().After(srv.drainDeadline()) {
				expired = true
				srv.env.cancel(errors.New("drain timed out"))
				srv.mu.Lock()
				for _, info := range srv.conns {
					if info.conn != nil {
						info.conn.Close()
					}
				}
				srv.mu.Unlock()
			}
		}
	}
}

// linger serves the open connections while clients use them: memcache has no way to ask a client to
// reconnect, so only a connection that the client closes costs it no request.
func (srv *server) linger(ctx context.Context) {
	idle := srv.env.inUse().DrainIdle
	if idle == 0 {
		return
	}
	srv.lingering.Store(true)
	srv.stopAccepting()
	srv.env.log.Info("serving open connections until they are idle", zap.Int64("connections", srv.counts.open.Load()))
	ctx, cancel := context.WithDeadline(ctx, srv.drainDeadline().Add(-time.Second)) // the rest is for the drain
	defer cancel()
	var read uint64
	for active := time.Now(); srv.counts.open.Load() > 0 && time.Since(active) < idle && sleep(ctx, lastRead); {
		if now := srv.env.stripes.totals().n[bytesRead]; now != read {
			read, active = now, time.Now()
		}
	}
}

func (srv *server) drainDeadline() time.Time { return time.Unix(0, srv.drainUntil.Load()) }

// wakeConns interrupts the reads of sessions on goroutines, so that they notice the drain.
func (srv *server) wakeConns() {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	for _, info := range srv.conns {
		if info.conn != nil {
			info.conn.SetReadDeadline(time.Now().Add(lastRead))
		}
	}
}

func (srv *server) stopAccepting() {
	for _, l := range srv.listeners {
		l.Close()
	}
	srv.accepting.Wait()
}

// delayDrain makes a drain wait for srv.background.Done. It returns false if a drain has begun.
func (srv *server) delayDrain() bool {
	srv.mu.Lock() // drain takes it after it has set draining, and before it waits
	defer srv.mu.Unlock()
	if srv.env.draining.Load() {
		return false
	}
	srv.background.Add(1)
	return true
}

// endSession ends a session whose connection is closed, and counts it if the drain has interrupted it.
func (srv *server) endSession(s *session) {
	if srv.env.draining.Load() && !s.idle() && time.Now().After(srv.drainDeadline()) {
		srv.counts.aborted.Add(1)
	}
	s.abandon()
}

// close closes the listeners, and returns when all connections have ended.
func (srv *server) close() {
	srv.env.draining.Store(true)
	srv.stopAccepting()
	for _, l := range srv.loops {
		l.wake()
		<-l.done
	}
	srv.background.Wait()
}

// connStats emits `stats conns`.
func (srv *server) connStats(emit func(string, any)) {
	for i, l := range srv.listeners {
		p := strconv.Itoa(i + 1)
		emit(p+":addr", connAddr(l.Addr()))
		emit(p+":state", "conn_listening")
		emit(p+":secs_since_last_cmd", int64(time.Since(srv.env.started)/time.Second))
	}
	srv.mu.Lock()
	conns := maps.Clone(srv.conns)
	srv.mu.Unlock()
	now := time.Now().Unix()
	for _, id := range slices.Sorted(maps.Keys(conns)) {
		c, p := conns[id], strconv.FormatUint(id, 10)
		emit(p+":addr", c.remote)
		emit(p+":listen_addr", c.local)
		emit(p+":state", "conn_read")
		emit(p+":secs_since_last_cmd", max(0, now-c.active.Load()))
	}
}
