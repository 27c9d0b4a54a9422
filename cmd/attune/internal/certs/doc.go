// Package certs has the commands that create credentials: `attune certs` for certificates and the gossip key, and
// `attune passwd` for the lines of auth-file. Neither connects to a controller.
//
// For example, `attune certs n1=10.0.0.1` opens the CA in its directory, or first creates one together with a gossip
// key. It has package tlsfiles sign a certificate for n1, 10.0.0.1 and the loopback addresses, and writes n1.crt and
// n1.key. A controller that already uses these files reads them again by itself.
package certs
