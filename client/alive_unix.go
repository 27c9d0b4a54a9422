//go:build unix

package client

import (
	"crypto/tls"
	"net"
	"syscall"
)

// alive reports whether an idle connection is still usable, which is the case if a read would block. End of
// file means that the server has closed the connection. Any pending byte is an unexpected response, after which
// the stream cannot be parsed.
func alive(nc net.Conn) bool {
	if secure, ok := nc.(*tls.Conn); ok {
		nc = secure.NetConn()
	}
	sc, ok := nc.(syscall.Conn)
	if !ok {
		return true // a wrapper may have buffered bytes
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return false
	}
	silent := false
	err = raw.Read(func(fd uintptr) bool {
		var b [1]byte
		_, err := syscall.Read(int(fd), b[:])
		silent = err == syscall.EAGAIN
		return true
	})
	return err == nil && silent
}
