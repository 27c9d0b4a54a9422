//go:build !unix

package proxy

import "net"

func peekSocket(net.Conn) (input, ended bool) { return false, false }
