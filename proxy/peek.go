package proxy

import "net"

// peek reports whether a socket has unread input, or else has ended. It does not block.
func peek(socket net.Conn) (input, ended bool) {
	if simulated, ok := socket.(interface{ Peek() (input, ended bool) }); ok {
		return simulated.Peek()
	}
	return peekSocket(socket)
}

// retransmissions returns how often in a row TCP has timed out and sent the same data again, or 0 if that is unknown. A peer that
// is slow, or does not read, causes none: its kernel still acknowledges.
func retransmissions(socket net.Conn) int {
	if simulated, ok := socket.(interface{ Retransmissions() int }); ok {
		return simulated.Retransmissions()
	}
	return socketRetransmissions(socket)
}

// peerHasClosed reports whether the peer has closed its sending side. Only Linux sees that behind unread input.
func peerHasClosed(socket net.Conn) bool {
	if simulated, ok := socket.(interface{ PeerHasClosed() bool }); ok {
		return simulated.PeerHasClosed()
	}
	return socketPeerHasClosed(socket)
}
