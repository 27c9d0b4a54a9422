//go:build !linux

package cluster

import (
	"net"
	"time"
)

// setUserTimeout does nothing on kernels without that option: there a peer that dies while
// data is in transit to it is detected later.
func setUserTimeout(*net.TCPConn, time.Duration) {}
