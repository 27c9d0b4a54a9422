// Package sockets tells the proxy what the kernel knows of a socket: whether input is waiting, when it has arrived, and whether
// output gets through. Nothing here blocks. A simulated socket, or a stream of a trunk, answers with methods of its own.
//
//	peek.go          the questions that simulated sockets can answer, too
//	peek_unix.go     a look at the input
//	socket_linux.go  the state of TCP, which other systems do not tell
//	reset.go         how a connection ends
package sockets
