//go:build !linux

package kvadapter

import "github.com/attunekv/attune"

// LoopReader lets an event loop read records by itself. Only Linux has event loops.
type LoopReader struct{}

// Get returns false: the caller must ask the backend itself.
func (*LoopReader) Get(Backend, attune.Key, int, Receiver, int) bool { return false }
