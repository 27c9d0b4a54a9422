package controller

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
)

// listenClients opens a client address.
func (srv *server) listenClients(addr string) (net.Listener, error) {
	plain, secure := splitTLS(addr)
	l, err := srv.listenPlain(plain)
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

// listenPlain opens a client address without its TLS prefix and options.
func (srv *server) listenPlain(addr string) (net.Listener, error) {
	cfg := &srv.env.cfg
	if network := cfg.singleFamily(addr); network != "" {
		return listenOn(network, addr, "listen")
	}
	l, err := srv.env.listen(addr, "listen")
	network, path := splitAddr(addr)
	hasFile := network == "unix" && !strings.HasPrefix(path, "@") // else it is an abstract socket
	if err != nil || !hasFile || cfg.SocketMode == 0 {
		return l, err
	}
	if err := os.Chmod(path, cfg.SocketMode); err != nil {
		l.Close()
		return nil, fmt.Errorf("unix-socket-mode: %w", err)
	}
	return l, nil
}

// singleFamily returns tcp4 or tcp6 if Listen has addresses of both IP versions at the port of
// addr, and otherwise "". With tcp, 0.0.0.0 and :: each take the port for both versions.
func (c *Config) singleFamily(addr string) (network string) {
	own, err := netip.ParseAddrPort(addr)
	if err != nil {
		return ""
	}
	otherFamily := func(a string) bool {
		plain, _ := splitTLS(a)
		other, err := netip.ParseAddrPort(plain)
		return err == nil && other.Port() == own.Port() && other.Addr().Is4() != own.Addr().Is4()
	}
	switch {
	case !slices.ContainsFunc(c.Listen, otherFamily):
		return ""
	case own.Addr().Is4():
		return "tcp4"
	}
	return "tcp6"
}

// listen opens an address of a setting.
func listen(addr, setting string) (net.Listener, error) {
	network, address := splitAddr(addr)
	return listenOn(network, address, setting)
}

// listenOn is listen for the arguments of net.Listen. A unix socket on which no process answers was
// left by a killed one, and is replaced.
func listenOn(network, address, setting string) (net.Listener, error) {
	l, err := net.Listen(network, address)
	if err != nil && network == "unix" {
		if c, dialErr := net.Dial(network, address); dialErr == nil {
			c.Close()
			return nil, fmt.Errorf("unix:%s: another process is listening there", address)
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
