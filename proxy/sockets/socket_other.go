//go:build !linux

package sockets

import (
	"net"
	"time"
)

func socketRetransmissions(net.Conn) int { return 0 }

func socketHoldsOutput(net.Conn) bool { return true }

// Silence returns the time since data last arrived at a socket. Only Linux knows that.
func Silence(net.Conn) (silence time.Duration, known bool) { return 0, false }

// OpenedAt returns the zero time, as only Linux knows when a connection was opened.
func OpenedAt(net.Conn) time.Time { return time.Time{} }

func socketPeerHasClosed(socket net.Conn) bool {
	_, ended := peekSocket(socket)
	return ended
}
