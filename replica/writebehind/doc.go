// Package writebehind stands between the index of a replica and a backend outside its process, so that
// the replica waits for neither reads nor writes: the write-behind queue (queue.go), the goroutine
// that empties it (send.go), backpressure (pressure.go), its exception for proxies (check.go), and reads that share
// round trips (read.go).
package writebehind
