package sketch

import "unsafe"

// DeferredBytes returns the memory of the deferred updates.
func (l *Live) DeferredBytes() int { return len(l.deferred) * int(unsafe.Sizeof(deferred{})) }
