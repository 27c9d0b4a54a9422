package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/rawio"
	"github.com/attunekv/attune/internal/tlsfiles"
)

const (
	// maxConns limits the connections to the peer port. Each peer needs three; the rest
	// is for clients that have not identified themselves yet.
	maxConns = 4096
	readSize = 64 << 10
)

// Limit sets the longest accepted body of a kind, in bytes, instead of [DefaultLimit]. A
// peer that sends a longer one is disconnected.
func Limit(bytes int) HandleOption {
	return func(limit *int) { *limit = min(bytes, MaxFrame) }
}

// HandleOption is an option of a handler.
type HandleOption func(limit *int)

func limitOf(options []HandleOption) int {
	limit := DefaultLimit
	for _, o := range options {
		o(&limit)
	}
	return limit
}

func checkKind(kind byte) {
	if kind < MinKind {
		panic(fmt.Sprintf("cluster: kind %d is reserved", kind))
	}
}

type frameHandler struct {
	limit int
	fn    func(from uint64, body []byte)
}

// accept serves the peer port until it is closed.
func (c *Cluster) accept() {
	wait := time.Duration(0)
	for {
		conn, err := c.listener.Accept()
		if err != nil {
			if c.ctx.Err() != nil {
				return
			}
			// Most likely there are no file descriptors; some may be closed soon.
			c.warnings.error("", "cannot accept peers", zap.Error(err))
			wait = min(max(2*wait, 5*time.Millisecond), time.Second)
			select {
			case <-time.After(wait):
			case <-c.ctx.Done():
			}
			continue
		}
		wait = 0
		peer := &socket{Conn: rawio.Conn(conn)}
		if !c.track(peer) {
			conn.Close()
			continue
		}
		c.wg.Go(func() {
			defer c.untrack(peer)
			c.serve(peer)
		})
	}
}

// connPeer identifies the peer of a connection, once its HELLO is accepted.
type connPeer struct {
	cluster, from uint64
	class         Class
}

// track registers a connection, so that Close closes it.
func (c *Cluster) track(conn net.Conn) bool {
	c.connsMu.Lock()
	defer c.connsMu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	if len(c.conns) >= maxConns {
		c.warnings.error("", "too many connections to the peer port: restrict access to it")
		return false
	}
	c.conns[conn] = connPeer{}
	return true
}

func (c *Cluster) untrack(conn net.Conn) {
	conn.Close()
	c.connsMu.Lock()
	delete(c.conns, conn)
	c.connsMu.Unlock()
}

// serve reads one connection until it ends.
func (c *Cluster) serve(conn *socket) {
	peer := conn.RemoteAddr().String()
	host, _, _ := net.SplitHostPort(peer)
	if tcp := tcpOf(conn); tcp != nil {
		tcp.SetKeepAliveConfig(keepAlive)
	}
	conn.SetDeadline(time.Now().Add(handshakeTimeout))
	h, err := c.acceptHello(conn)
	if err == nil && h.to != 0 {
		conn.SetDeadline(time.Time{})
		st := &c.stats[h.class]
		st.connsIn.Add(1)
		if h.class == Bulk {
			err = c.serveStream(conn, h)
		} else {
			err = c.read(conn, h)
		}
		st.connsIn.Add(-1)
	}
	var bad protocolError
	var no *rejection
	var untrusted *tlsError
	switch {
	case errors.As(err, &untrusted):
		c.refused.Add(1)
		c.warnings.warn(host, "rejected a connection to the peer port: "+untrusted.Error())
	case errors.As(err, &bad):
		c.invalid.Add(1)
		c.warnings.warn(host, "invalid data at the peer port: closed the connection", zap.String("what", string(bad)))
	case errors.As(err, &no):
		c.refused.Add(1)
		c.warnings.warn(h.name+"@"+host, "rejected a peer: "+no.reason)
	case err != nil && c.ctx.Err() == nil:
		c.log.Debug("a connection from a peer ended", zap.String("peer", peer), zap.Error(err))
	}
}

// acceptHello does the handshake of an accepted connection.
func (c *Cluster) acceptHello(conn *socket) (h hello, err error) {
	var class [1]byte
	if _, err := io.ReadFull(conn, class[:]); err != nil {
		return h, err
	}
	if class[0] == tlsfiles.Handshake {
		if err := c.acceptTLS(conn); err != nil {
			return h, err
		}
		if _, err := io.ReadFull(conn, class[:]); err != nil {
			return h, explainTLS(err)
		}
	} else if c.o.TLS.Required && Class(class[0]) < classes {
		return h, c.rejectPlain(conn)
	}
	if Class(class[0]) >= classes {
		return h, protocolError("unknown connection class")
	}
	kind, body, err := readSmall(conn)
	if err != nil {
		return h, err
	}
	if kind != kindHello {
		return h, protocolError("first frame is not HELLO")
	}
	h, err = parseHello(body)
	if errors.Is(err, errVersion) {
		err = &rejection{fmt.Sprintf("this controller uses version %d of the peer protocol: run the same release on all controllers", protoVersion)}
	} else if err == nil && h.class != Class(class[0]) {
		err = protocolError("conflicting classes in HELLO")
	}
	if err == nil && conn.tls != nil {
		err = verifyCert(conn.tls, h.name, h.peer)
	}
	if err == nil && c.faults.active.Load() != nil && c.partitioned(h.name) {
		return h, errFault
	}
	if err == nil {
		if why := c.checkHello(&h); why != "" {
			err = &rejection{why}
		}
	}
	var no *rejection
	var untrusted *tlsError
	if errors.As(err, &untrusted) {
		no = &rejection{untrusted.Error()}
	}
	if no != nil || errors.As(err, &no) {
		reason := no.reason[:min(len(no.reason), maxReason)]
		conn.Write(appendFrame(nil, kindRefused, nil, []byte(reason)))
	}
	if err != nil {
		return h, err
	}
	// Before the response, so that SetCluster either finds the connection here or has
	// changed the hash that checkHello compares.
	if h.to != 0 && !c.identify(conn, &h) {
		return h, &rejection{c.checkHello(&h)}
	}
	w := welcome{id: c.o.ID, nonce: c.nonce, age: c.age(), name: c.o.Name}
	if _, err := conn.Write(appendFrame(nil, kindWelcome, nil, w.append(nil))); err != nil {
		return h, err
	}
	if h.to != 0 {
		c.helloReceived(&h, conn.tls != nil)
	}
	return h, nil
}

// identify records the peer of a connection, unless this controller has joined another
// cluster since checkHello.
func (c *Cluster) identify(conn net.Conn, h *hello) bool {
	c.connsMu.Lock()
	defer c.connsMu.Unlock()
	if foreign(h.cluster, c.hash.Load()) {
		return false
	}
	c.conns[conn] = connPeer{h.cluster, h.from, h.class}
	return true
}

// checkHello returns why a peer is rejected, or "".
func (c *Cluster) checkHello(h *hello) string {
	if h.to == 0 && h.class == Calls {
		return "" // asks for the identity only
	}
	// Gossip rejects releases without shards before they learn of this port.
	if err := c.checkPeerKind(h.name, h.kind, h.cluster, true); err != nil {
		return err.Error()
	}
	switch own := c.hash.Load(); {
	case foreign(h.cluster, own):
		return fmt.Sprintf("%s belongs to cluster %016x, this controller to %016x: they are never merged; correct --join", h.name, h.cluster, own)
	case h.to != c.o.ID:
		return fmt.Sprintf("id %016x is obsolete: %s has id %016x", h.to, c.o.Name, c.o.ID)
	case (h.cluster == 0 || own == 0) && (h.class == Control || h.class == Log):
		return "not a member of a cluster yet"
	}
	return ""
}

// foreign reports whether two hashes name different clusters.
func foreign(a, b uint64) bool { return a != 0 && b != 0 && a != b }

// read reads frames until the connection ends.
func (c *Cluster) read(conn net.Conn, h hello) error {
	r := bufio.NewReaderSize(conn, readSize)
	st := &c.stats[h.class]
	for {
		kind, n, err := readHead(r)
		if err != nil {
			if err == io.EOF {
				return nil
			}
			return err
		}
		if c.faults.active.Load() != nil {
			if lost, err := c.applyFaultsIn(r, &h, kind, n); err != nil {
				return err
			} else if lost {
				continue
			}
		}
		to, from, size := c.Port, h.from, n
		if kind == kindAddressed {
			if to, from, kind, n, err = c.readAddress(r, h.from, n); err != nil {
				return err
			}
		}
		switch {
		case kind >= MinKind:
			err = to.readFrame(r, from, kind, n)
		case h.class == Calls && kind == kindRequest:
			err = to.readRequest(r, from, n)
		case h.class == Calls && kind == kindResponse:
			err = c.readResponse(r, h.from, n)
		default:
			err = protocolError(fmt.Sprintf("invalid frame kind %d on class %s", kind, h.class))
		}
		if err != nil {
			return err
		}
		st.framesIn.Add(1)
		st.bytesIn.Add(uint64(frameHead + size))
	}
}

// waitClosed calls fn when the peer closes a connection on which it has nothing to send, or
// sends something nevertheless. It returns when the connection is closed.
func waitClosed(conn net.Conn, fn context.CancelFunc) {
	var b [1]byte
	conn.Read(b[:])
	fn()
}
