// Package bootclock reads a monotonic clock that goes on while the machine is suspended, which Go's own does not.
package bootclock
