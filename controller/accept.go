package controller

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"go.uber.org/zap"
)

// tryListen checks that the client addresses are free before this node joins a cluster. They are
// opened when it serves: until then clients are refused, and try another controller.
func (n *Node) tryListen(context.Context) error {
	for _, a := range n.cfg.Listen {
		l, err := n.listenClients(a)
		if err != nil {
			return err
		}
		l.Close()
	}
	return nil
}

func (n *Node) openListeners(context.Context) error {
	for _, a := range n.cfg.Listen {
		l, err := n.listenClients(a)
		if err != nil {
			return err
		}
		n.listeners = append(n.listeners, l)
	}
	n.connIDs.Store(uint64(len(n.listeners))) // stats conns lists them, too
	for i, l := range n.listeners {
		rule, _ := portRule(n.cfg.Listen[i]) // it was validated
		n.accepting.Add(1)
		go n.accept(l, rule)
	}
	return nil
}

// listenClients opens a client address.
func (n *Node) listenClients(addr string) (net.Listener, error) {
	plain, secure := splitTLS(addr)
	l, err := listen(plain, "listen")
	if err != nil || !secure {
		return l, err
	}
	t, err := n.secure(l, n.cfg.clientsAt(addr))
	if err != nil {
		l.Close()
		return nil, err
	}
	return t, nil
}

// listen opens an address of a setting. A unix socket on which no process answers was left by a
// killed one, and is replaced.
func listen(addr, setting string) (net.Listener, error) {
	network, address := splitAddr(addr)
	l, err := net.Listen(network, address)
	if err != nil && network == "unix" {
		if c, dialErr := net.Dial(network, address); dialErr == nil {
			c.Close()
			return nil, fmt.Errorf("%s: another process is listening there", addr)
		}
		if st, statErr := os.Lstat(address); statErr == nil && st.Mode()&os.ModeSocket != 0 {
			os.Remove(address)
			l, err = net.Listen(network, address)
		}
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		err = fmt.Errorf("%w; choose another address with --%s, or stop what uses this one", err, setting)
	}
	return l, err
}

// accept accepts connections until its listener is closed.
func (n *Node) accept(l net.Listener, rule readRule) {
	defer n.accepting.Done()
	var secure *tls.Config
	if t, ok := l.(*tlsListener); ok {
		secure = t.conf
	}
	for {
		c, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			// Out of descriptors, most likely: there are some again when a client disconnects.
			n.log.Warn("cannot accept a connection; raise the limit of open files if this repeats", zap.Error(err))
			select {
			case <-time.After(100 * time.Millisecond):
			case <-n.ctx.Done():
			}
			continue
		}
		n.admit(c, secure, rule)
	}
}

// admit serves a connection, unless there are too many. With secure, it speaks TLS.
func (n *Node) admit(c net.Conn, secure *tls.Config, rule readRule) {
	host := connHost(c.RemoteAddr())
	n.mu.Lock()
	n.hosts[host]++
	most := n.inUse().MaxConnsPerAddress
	tooMany := most > 0 && host != "" && n.hosts[host] > most
	n.mu.Unlock()
	if n.curConns.Add(1) > int64(n.inUse().MaxConns) || tooMany {
		n.curConns.Add(-1)
		n.releaseHost(host)
		n.rejectedConns.Add(1)
		c.SetWriteDeadline(time.Now().Add(time.Second))
		c.Write([]byte("ERROR Too many open connections\r\n"))
		c.Close()
		return
	}
	n.totalConns.Add(1)
	id := n.connIDs.Add(1)
	stripe := &n.stripes[id%uint64(len(n.stripes))]
	info := &connInfo{rule: rule, remote: connAddr(c.RemoteAddr()), local: connAddr(c.LocalAddr())}
	if host == "" { // clients of a unix socket have no name
		info.remote = info.local
	}
	info.active.Store(time.Now().Unix())
	left := func() {
		n.mu.Lock()
		delete(n.conns, id)
		n.mu.Unlock()
		n.releaseHost(host)
		n.curConns.Add(-1)
	}
	looped := len(n.loops) > 0 && secure == nil
	if !looped {
		info.conn = c
	}
	n.mu.Lock()
	n.conns[id] = info
	n.mu.Unlock()
	serve := func(t *secured) { // on an event loop
		if err := n.loops[id%uint64(len(n.loops))].add(c, t, info, left); err != nil {
			left()
			n.log.Warn("connection dropped", zap.Error(err))
		}
	}
	if looped {
		serve(nil)
		return
	}
	n.background.Go(func() {
		if secure != nil {
			t := n.handshake(c, secure)
			switch {
			case t == nil:
				c.Close()
				left()
				return
			case len(n.loops) > 0:
				serve(t)
				return
			}
			c = t
		}
		defer left()
		defer c.Close()
		n.serveConn(c, info, stripe)
	})
}

// releaseHost decrements the connection count of an address.
func (n *Node) releaseHost(host string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.hosts[host]--; n.hosts[host] == 0 {
		delete(n.hosts, host)
	}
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

// connAddr formats an address as `stats conns` does.
func connAddr(a net.Addr) string { return a.Network() + ":" + a.String() }
