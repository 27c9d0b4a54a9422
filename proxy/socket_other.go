//go:build !linux

package proxy

import (
	"net"
	"time"
)

func socketRetransmissions(net.Conn) int { return 0 }

func socketHoldsOutput(net.Conn) bool { return true }

func socketSilence(net.Conn) (silence time.Duration, known bool) { return 0, false }

func socketOpenedAt(net.Conn) time.Time { return time.Time{} }

func socketPeerHasClosed(socket net.Conn) bool {
	_, ended := peekSocket(socket)
	return ended
}
