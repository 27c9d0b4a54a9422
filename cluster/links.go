package cluster

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// links are the sending ends of the connections to all peers. A link is made when it is first needed.
type links struct {
	self    *identity
	life    *lifetime
	members *members.Table // has the addresses
	faults  *faults
	calls   *calls // a call fails when its frame is lost
	stats   *[classes]classCounters
	down    func(id uint64, class Class) // see [Bus.OnDown]
	foreign func(id uint64)              // is called if a controller of another cluster has the address of a peer

	paths paths

	mu    sync.RWMutex
	byKey map[linkKey]*link
}

type linkKey struct {
	id    uint64
	class Class
}

// to returns the link to a peer, or nil if the peer's address is unknown.
func (ls *links) to(id uint64, class Class) *link {
	key := linkKey{id, class}
	ls.mu.RLock()
	l := ls.byKey[key]
	ls.mu.RUnlock()
	if l != nil {
		return l
	}
	if id == ls.self.o.ID || ls.members.Endpoint(id).Addr == "" {
		return nil
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l = ls.byKey[key]
	if l != nil {
		return l
	}
	l = &link{links: ls, stats: &ls.stats[class], id: id, path: ls.paths.to(id), class: class, wakeup: make(chan struct{}, 1)}
	l.ctx, l.cancel = context.WithCancel(ls.life.ctx)
	if !ls.life.start(l.run) {
		return nil
	}
	ls.byKey[key] = l
	return l
}

// existing returns the links to a peer that have been made.
func (ls *links) existing(id uint64) (found []*link) {
	ls.mu.RLock()
	defer ls.mu.RUnlock()
	for class := range classes {
		if l := ls.byKey[linkKey{id, class}]; l != nil {
			found = append(found, l)
		}
	}
	return found
}

// resetBackoff allows frames and a dial at once: the peer has just sent a sign of life.
func (ls *links) resetBackoff(id uint64) {
	for _, l := range ls.existing(id) {
		l.mu.Lock()
		l.failed = 0
		l.mu.Unlock()
	}
}

// reconnectOld replaces the connections to a peer that are not recent.
func (ls *links) reconnectOld(id uint64) {
	for _, l := range ls.existing(id) {
		if !l.recent() {
			l.reconnect()
		}
	}
}

// reconnectAll replaces all connections.
func (ls *links) reconnectAll() {
	ls.mu.RLock()
	defer ls.mu.RUnlock()
	for _, l := range ls.byKey {
		l.reconnect()
	}
}

// abort aborts a connection, if there is one.
func (ls *links) abort(id uint64, class Class) {
	for _, l := range ls.existing(id) {
		if l.class == class {
			l.abort()
		}
	}
}

// remove closes the links to an id that is not used any more.
func (ls *links) remove(id uint64) {
	ls.paths.remove(id)
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for class := range classes {
		key := linkKey{id, class}
		if l := ls.byKey[key]; l != nil {
			l.cancel()
			delete(ls.byKey, key)
		}
	}
}

// account returns the account that counts the bytes of queued frames.
func (ls *links) account() *budget.Account { return &ls.self.o.Budget.Peers }

// respond sends a response. If the caller is unreachable, its call fails by its deadline.
func (ls *links) respond(to, id uint64, status byte, body []byte) {
	if l := ls.to(to, Calls); l != nil {
		f := frame{kind: kindResponse, body: body}
		putResponse(&f, id, status)
		l.send(f)
	}
}

// awaitAndRespond is like respond, but waits while the queue is full, because the result of an executed call must not
// be dropped for that reason. The call counts as running meanwhile, so further calls are rejected before they are
// executed.
func (ls *links) awaitAndRespond(ctx context.Context, to, id uint64, status byte, body []byte) {
	l := ls.to(to, Calls)
	if l == nil {
		return
	}
	f := frame{kind: kindResponse, body: body}
	putResponse(&f, id, status)
	for l.full(f) || (!l.send(f) && l.full(f)) { // another response may have filled the queue
		if !sleep.For(ctx, 5*time.Millisecond) {
			l.send(f) // send counts the frame as dropped
			return
		}
	}
}

// dial connects to a peer by its present route, and completes the handshake. It also returns the controller
// at the other end of the TCP connection: the peer, or its relay.
func (ls *links) dial(ctx context.Context, id uint64, class Class) (_ net.Conn, hop uint64, _ error) {
	for {
		route := ls.paths.to(id).route.Load()
		attempt, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(route.ctx, cancel) // or the dial would wait for a broken link to time out
		conn, err := ls.dialVia(attempt, id, route.via, class)
		outdated := !stop()
		cancel()
		if !outdated {
			if err == nil && class == Calls {
				route.sendReroute(conn)
			}
			return conn, cmp.Or(route.via, id), err
		}
		if conn != nil {
			conn.Close()
		}
	}
}

// reaches reports whether a connection to a peer can be made through the relay via, or directly if via is 0.
func (ls *links) reaches(ctx context.Context, id, via uint64) bool {
	conn, err := ls.dialVia(ctx, id, via, Bulk)
	if err == nil {
		conn.Close()
	}
	return err == nil
}

// dialVia connects to a peer through the relay via, or directly if via is 0, and completes the handshake.
func (ls *links) dialVia(ctx context.Context, id, via uint64, class Class) (net.Conn, error) {
	at := ls.members.Endpoint(id)
	if at.Addr == "" {
		return nil, errors.New("peer address unknown")
	}
	conn, _, err := ls.self.handshakeOver(ctx, at, id, class, func() (net.Conn, error) {
		if via != 0 {
			return ls.openTunnel(ctx, via, id)
		}
		if err := ls.faults.connect(ctx, ls.members.NameOf(id)); err != nil {
			return nil, err
		}
		return ls.self.dialHost(ctx, at.Addr, connectTimeout)
	})
	var refused *rejection
	var untrusted *tlsError
	switch {
	case err == nil:
		return conn, nil
	case errors.As(err, &refused):
		ls.self.warnings.logRejection(at.Addr, "a peer rejects this controller: ", refused)
		if strings.Contains(refused.reason, neverMerged) {
			ls.foreign(id)
		}
	case errors.As(err, &untrusted):
		ls.self.warnings.warn(at.Addr, "no connection to a peer: "+untrusted.Error())
	case ctx.Err() == nil:
		ls.self.log.Debug("no connection to a peer", zap.String("peer", at.Addr), zap.Stringer("class", class), zap.Error(err))
	}
	return nil, err
}

// openTunnel returns a connection that leads through a peer to the controller with an id.
func (ls *links) openTunnel(ctx context.Context, peer, id uint64) (net.Conn, error) {
	conn, err := ls.dialVia(ctx, peer, 0, Bulk)
	if err != nil {
		return nil, err
	}
	if tcp := tcpOf(conn); tcp != nil {
		limitUnsent(tcp, congestedBytes) // the tunnel may carry class Log, which needs this limit
	}
	if _, err := conn.Write(appendFrame(nil, kindTunnel, nil, binary.LittleEndian.AppendUint64(nil, id))); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}
