// Package keylog implements the two ways in which memcached shows keys to its clients: the live log of the command
// `watch` (watch.go, lines.go), and the counters by prefix of `stats detail` (detail.go). Both cover every command of
// this controller's clients, and cost nothing until a client asks for them.
package keylog
