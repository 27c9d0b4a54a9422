//go:build !linux

package mux

import (
	"net"
	"syscall"
)

func setOptions(net.Conn) {}

// LimitPackets has an effect only on Linux.
func LimitPackets(_, _ string, _ syscall.RawConn) error { return nil }
