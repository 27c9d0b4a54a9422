//go:build !unix

package client

import "net"

// alive cannot check this without blocking here, so the first request after a restart of the
// server may end in a LostError.
func alive(net.Conn) bool { return true }
