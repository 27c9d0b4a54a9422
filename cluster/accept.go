package cluster

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/rawio"
)

// accept serves the peer port until it is closed.
func (c *Cluster) accept() {
	wait := time.Duration(0)
	for {
		conn, err := c.listener.Accept()
		if err != nil {
			if c.life.ctx.Err() != nil {
				return
			}
			// Most likely the process is out of file descriptors; some may be closed soon.
			c.warnings.error("", "cannot accept peers", zap.Error(err))
			wait = min(max(2*wait, 5*time.Millisecond), time.Second)
			sleep.For(c.life.ctx, wait)
			continue
		}
		wait = 0
		peer := &socket{Conn: rawio.Conn(conn)}
		if !c.conns.add(peer) {
			continue
		}
		c.life.wg.Go(func() {
			defer c.conns.remove(peer)
			c.serve(peer)
		})
	}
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
	var rejected *rejection
	var untrusted *tlsError
	switch {
	case errors.As(err, &untrusted):
		c.refused.Add(1)
		c.warnings.warn(host, "rejected a connection to the peer port: "+untrusted.Error())
	case errors.As(err, &bad):
		c.invalid.Add(1)
		c.warnings.warn(host, "invalid data at the peer port: closed the connection", zap.String("what", string(bad)))
	case errors.As(err, &rejected):
		c.refused.Add(1)
		c.warnings.logRejection(h.name+"@"+host, "rejected a peer: ", rejected)
	case err != nil && c.life.ctx.Err() == nil:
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
		if err := c.acceptTLS(c.life.ctx, conn); err != nil {
			return h, err
		}
		if _, err := io.ReadFull(conn, class[:]); err != nil {
			return h, explainTLS(err)
		}
	} else if c.o.TLS.Required && Class(class[0]) < classes {
		return h, rejectPlain(conn)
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
	if err == nil {
		err = c.faults.connect(c.life.ctx, cmp.Or(conn.relay, h.name))
	}
	if err == nil {
		if why := c.checkHello(&h); why != "" {
			err = &rejection{why}
		}
	}
	var rejected *rejection
	if untrusted, ok := errors.AsType[*tlsError](err); ok {
		rejected = &rejection{untrusted.Error()}
	}
	if rejected != nil || errors.As(err, &rejected) {
		reason := rejected.reason[:min(len(rejected.reason), maxReason)]
		conn.Write(appendFrame(nil, kindRefused, nil, []byte(reason)))
	}
	if err != nil {
		return h, err
	}
	if h.to != 0 {
		// This controller may join another cluster at any time: either setCluster finds this connection and closes it,
		// or it has already changed the hash that is compared below. The same holds for noteRelease.
		c.conns.identify(conn, connPeer{h.cluster, h.from, h.class})
		if members.Foreign(h.cluster, c.hash.Load()) || c.checkRelease(h.name, h.from) != nil {
			return h, &rejection{c.checkHello(&h)}
		}
	}
	w := welcome{id: c.o.ID, nonce: c.nonce, age: c.age(), name: c.o.Name}
	if _, err := conn.Write(appendFrame(nil, kindWelcome, nil, w.append(nil))); err != nil {
		return h, err
	}
	if h.to != 0 {
		c.members.NoteUnlisted(h.from, members.Endpoint{Addr: h.peer, TLS: conn.tls != nil})
		c.links.resetBackoff(h.from)
	}
	if h.to != 0 && h.class == Control {
		c.noteConnected(h.from)
	}
	return h, nil
}

// read reads frames until the connection ends.
func (c *Cluster) read(conn *socket, h hello) error {
	r := bufio.NewReaderSize(conn, readSize)
	st, path := &c.stats[h.class], c.links.paths.to(h.from)
	for {
		kind, n, err := readHead(r)
		if err != nil {
			if err == io.EOF {
				return nil
			}
			return err
		}
		if c.faults.active.Load() != nil {
			if lost, err := c.faults.applyIn(r, cmp.Or(conn.relay, h.name), h.class, kind, n); err != nil {
				return err
			} else if lost {
				continue
			}
		}
		path.received()
		to, from, size := c.Bus, h.from, n
		if kind == kindAddressed {
			to, from, kind, n, err = c.readAddress(r, h.from, n)
			if err != nil {
				return err
			}
		}
		switch {
		case kind >= MinKind:
			err = to.forFrame(kind).readFrame(r, from, kind, n)
		case h.class == Calls && kind == kindRequest:
			err = to.readRequest(r, from, n)
		case h.class == Calls && kind == kindResponse:
			err = c.calls.readResponse(r, h.from, n)
		case h.class == Calls && kind == kindReroute:
			err = c.readReroute(r, h.from, n)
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
