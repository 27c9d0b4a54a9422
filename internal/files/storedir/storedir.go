// Package storedir has the system calls for a directory in which one process stores files: its lock, and the sync of its entries.
package storedir

import "errors"

// ErrInUse is returned by Lock while another process has the lock.
var ErrInUse = errors.New("in use by another process: stop that, or give this one another directory")
