package sockets

import (
	"net"
	"time"

	"github.com/attunekv/attune/internal/transport/mux"
)

// Tick is the coarsest step of the times that the kernel keeps of a socket.
const Tick = 10 * time.Millisecond

// Peek reports whether a socket has unread input, or else has ended. It does not block.
func Peek(socket net.Conn) (input, ended bool) {
	if simulated, ok := socket.(interface{ Peek() (input, ended bool) }); ok {
		return simulated.Peek()
	}
	return peekSocket(socket)
}

// HasInput reports whether a socket has unread input. It does not block.
func HasInput(socket net.Conn) bool {
	input, _ := Peek(socket)
	return input
}

// IsBehind reports whether the proxy has yet to read input that may be for a socket or a stream. Its controller is then not to blame for
// a silence. In a proxy that lacks CPU, the goroutine that reads a trunk waits behind those of all busy sessions.
func IsBehind(socket net.Conn) bool {
	stream, isStream := socket.(*mux.Stream)
	if isStream && stream.Trunk().IsBehind(HasInput) {
		return true
	}
	return HasInput(socket)
}

// HoldsOutput reports whether this machine may have bytes of a socket that it has failed to pass on. The machine of a process that
// is paused still takes them, until its buffer is full.
func HoldsOutput(socket net.Conn) bool {
	if simulated, ok := socket.(interface{ HoldsOutput() bool }); ok {
		return simulated.HoldsOutput()
	}
	return socketHoldsOutput(socket)
}

// Retransmissions returns how often in a row TCP has timed out and sent the same data again, or 0 if that is unknown. A peer that
// is slow, or does not read, causes none: its kernel still acknowledges.
func Retransmissions(socket net.Conn) int {
	if simulated, ok := socket.(interface{ Retransmissions() int }); ok {
		return simulated.Retransmissions()
	}
	return socketRetransmissions(socket)
}

// PeerHasClosed reports whether the peer has closed its sending side. Only Linux sees that behind unread input.
func PeerHasClosed(socket net.Conn) bool {
	if simulated, ok := socket.(interface{ PeerHasClosed() bool }); ok {
		return simulated.PeerHasClosed()
	}
	return socketPeerHasClosed(socket)
}
