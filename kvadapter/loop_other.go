//go:build !linux

package kvadapter

import "github.com/attunekv/attune"

// LoopReader lets an event loop read records by itself. It needs epoll, which only Linux has.
type LoopReader struct{}

// Get returns false: the caller must ask the backend itself.
func (*LoopReader) Get(Backend, attune.Key, int, Receiver, int) bool { return false }
