package controller

import (
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
)

// listenClients opens a client address.
func (srv *server) listenClients(addr string) (net.Listener, error) {
	plain, secure := splitTLS(addr)
	l, err := srv.env.listen(plain, "listen")
	if err != nil || !secure {
		return l, err
	}
	t, err := srv.secure(l, srv.env.cfg.clientsAt(addr))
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
