//go:build !linux

package cluster

import (
	"net"
	"time"
)

// setUserTimeout does nothing on kernels without that option: there a peer that dies while
// data is in transit to it is detected later.
func setUserTimeout(*net.TCPConn, time.Duration) {}

// limitUnsent does nothing: congestion is detected when the socket's buffer is full.
func limitUnsent(*net.TCPConn, int) {}
