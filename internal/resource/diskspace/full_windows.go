package diskspace

import "golang.org/x/sys/windows"

// noSpace are the errors of a write that lacks space, on the device or in a quota.
var noSpace = []error{windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL, windows.ERROR_DISK_QUOTA_EXCEEDED}
