package cluster

import (
	"cmp"
	"net"
	"sync"
)

// defaultMaxConns limits the connections to the peer port. Each peer needs three; the rest
// is for streams, and for clients that have not identified themselves yet.
const defaultMaxConns = 4096

// conns are the connections that this controller reads: those it accepted, and its streams.
type conns struct {
	warnings *warner
	limit    int

	mu     sync.Mutex
	open   map[net.Conn]connPeer
	closed bool
}

// connPeer identifies the peer of a connection, once its HELLO is accepted.
type connPeer struct {
	cluster, from uint64
	class         Class
}

func newConns(warnings *warner, limit int) *conns {
	return &conns{warnings: warnings, limit: cmp.Or(limit, defaultMaxConns), open: make(map[net.Conn]connPeer)}
}

// add registers a connection. If there are too many, or close has been called, it closes conn and returns false.
func (cs *conns) add(conn net.Conn) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch {
	case cs.closed:
	case len(cs.open) >= cs.limit:
		cs.warnings.error("", "too many connections to the peer port: restrict access to it, or raise the limit of open files")
	default:
		cs.open[conn] = connPeer{}
		return true
	}
	conn.Close()
	return false
}

// identify records the peer of a connection.
func (cs *conns) identify(conn net.Conn, p connPeer) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.open[conn] = p
}

// remove closes a connection and forgets it.
func (cs *conns) remove(conn net.Conn) {
	conn.Close()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.open, conn)
}

// closeIf closes the connections of some peers. Their readers remove them.
func (cs *conns) closeIf(matches func(connPeer) bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for conn, p := range cs.open {
		if matches(p) {
			conn.Close()
		}
	}
}

// close closes all connections, and those that are added later.
func (cs *conns) close() {
	cs.mu.Lock()
	cs.closed = true
	cs.mu.Unlock()
	cs.closeIf(func(connPeer) bool { return true })
}
