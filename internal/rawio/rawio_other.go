//go:build !linux

package rawio

import "net"

// Conn returns c: on other systems system calls must go through a library.
func Conn(c net.Conn) net.Conn { return c }

// Unwrap returns c.
func Unwrap(c net.Conn) net.Conn { return c }
