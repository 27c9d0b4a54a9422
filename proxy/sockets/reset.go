package sockets

import "net"

// ResetAtClose makes a socket end with a reset, also if the process dies. After an ordinary close the kernel would go on sending a
// write that was given up, which could arrive minutes later. It would also keep the local port for a minute.
func ResetAtClose(socket net.Conn) {
	if tcp, ok := socket.(interface{ SetLinger(seconds int) error }); ok {
		_ = tcp.SetLinger(0) // it fails only if the connection is closed
	}
}
