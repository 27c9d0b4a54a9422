//go:build amd64 || arm64

package prefetch

import "unsafe"

// Line prefetches the cache line at p. It never faults, even if p is invalid.
//
//go:noescape
func Line(p unsafe.Pointer)
