package proxy

import "net"

// peek reports whether a socket has unread input, or else has ended. It does not block.
func peek(socket net.Conn) (input, ended bool) {
	if simulated, ok := socket.(interface{ Peek() (input, ended bool) }); ok {
		return simulated.Peek()
	}
	return peekSocket(socket)
}
