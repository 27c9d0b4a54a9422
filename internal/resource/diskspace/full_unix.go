//go:build unix

package diskspace

import "syscall"

// noSpace are the errors of a write that lacks bytes or inodes, on the device or in a quota.
var noSpace = []error{syscall.ENOSPC, syscall.EDQUOT}
