//go:build !unix

package client

import "net"

// alive always reports true, because on this system an idle connection cannot be checked without blocking. So
// the first request after a restart of the server may end in a LostError.
func alive(net.Conn) bool { return true }
