package server

import (
	"crypto/tls"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/session"
)

// admit serves a connection, unless there are too many. If secure is not nil, the connection uses TLS.
func (srv *Server) admit(c net.Conn, secure *tls.Config, port config.Port, pauses uint64, maxConns int) {
	host := connHost(c.RemoteAddr())
	if !srv.counts.open.take(host, maxConns, srv.env.InUse().MaxConnsPerAddress) {
		srv.counts.rejected.Add(1)
		c.SetWriteDeadline(time.Now().Add(time.Second))
		c.Write([]byte("ERROR Too many open connections\r\n"))
		c.Close()
		return
	}
	srv.counts.accepted.Add(1)
	id := srv.counts.lastID.Add(1)
	info := &connInfo{id: id, port: port, pauses: pauses, remote: connAddr(c.RemoteAddr()), local: connAddr(c.LocalAddr())}
	if host == "" { // clients of a unix socket have no address
		info.remote = info.local
	}
	info.active.Store(time.Now().Unix())
	l := srv.loopFor(id)
	stream, isStream := c.(*streamConn)
	if isStream {
		l = stream.trunk.home
		srv.counts.streams.Add(1)
	}
	onClose := func() {
		srv.mu.Lock()
		delete(srv.conns, id)
		srv.mu.Unlock()
		if isStream {
			srv.counts.streams.Add(-1)
		}
		srv.counts.open.free(host)
	}
	if isStream {
		stream.host, stream.uncount = host, onClose
		onClose = stream.onClose
	}
	srv.mu.Lock()
	srv.conns[id] = info
	srv.mu.Unlock()
	serve := func(t *tlsConn) {
		if err := l.add(c, t, info, onClose); err != nil {
			srv.env.Log.Warn("connection dropped", zap.Error(err))
		}
	}
	if secure == nil {
		serve(nil)
		return
	}
	srv.background.Go(func() {
		if t := srv.handshake(c, secure); t != nil {
			serve(t)
			return
		}
		c.Close()
		onClose()
	})
}

// connHost returns the address of a client without its port; empty for a unix socket, whose clients
// have none.
func connHost(a net.Addr) string {
	tcp, ok := a.(*net.TCPAddr)
	if !ok {
		return ""
	}
	return tcp.IP.String()
}

// add takes a connection over. t is its TLS connection after the handshake, or nil. onClose is called once, when the connection is
// closed, also after an error.
func (l *loop) add(c net.Conn, t *tlsConn, info *connInfo, onClose func()) error {
	lc := &loopConn{fd: -1, tls: t, info: info, onClose: onClose, pauses: info.pauses, remote: c.RemoteAddr().String()}
	lc.loop.Store(l)
	stream, isStream := c.(*streamConn)
	switch {
	case isStream:
		lc.wire = newStreamWire(stream, lc)
	case l.bell != nil:
		lc.wire = l.srv.newPump(c, func(bool) { l.report(lc) })
	default:
		if err := l.takeSocket(lc, c); err != nil {
			onClose()
			return err
		}
	}
	if t != nil {
		t.at.buffered = true
	}
	conn := session.Conn{
		ID: info.id, Local: c.LocalAddr().String(), Remote: lc.remote, Port: info.port, Secure: t != nil, Pauses: info.pauses,
		Socket: lc, Answered: lc.answered, Interrupt: lc.interrupt,
	}
	if isStream {
		lc.stream = stream
		conn.Stream, conn.Secure = stream, stream.trunk.secure
	}
	lc.s = l.srv.sessions.Open(l.stripe, conn)
	if !l.post(lc) {
		lc.wire.close(cutShort, onClose)
		return net.ErrClosed
	}
	return nil
}
