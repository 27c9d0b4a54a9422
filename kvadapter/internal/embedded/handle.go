package embedded

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Handle names a record; 0 names none.
type Handle uint32

// FirstHandle is the lowest Handle in use.
const FirstHandle Handle = 1 << slotBits

// Index is kvadapter.Index, which explains the methods. Both are aliases of one interface literal, so they are the same
// type.
type Index = interface {
	Hash(text []byte) attune.KeyHash
	WithHandle(key attune.KeyHash, fn func(*Handle, base.Stamp))
}

// Records is kvadapter.Records, in the same way.
type Records = interface {
	Read(h Handle, buf []byte) []byte
	Head(h Handle) (text []byte, size int)
	Write(h *Handle, key attune.Key, rec base.Record) error
	Free(h Handle)
	Prefetch(h Handle)
	Used() int64
	Unused() int64
	Compact() (more bool)
}
