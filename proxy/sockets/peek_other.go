//go:build !unix

package sockets

import "net"

func peekSocket(net.Conn) (input, ended bool) { return false, false }
