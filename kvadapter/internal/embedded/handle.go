package embedded

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Handle names a record; 0 names none.
type Handle uint32

// FirstHandle is the lowest Handle in use.
const FirstHandle Handle = 1 << slotBits

// Index is the index of a replica, as a backend in memory sees it: it maps keys to handles.
type Index interface {
	// Hash returns the hash of a key. It takes no lock.
	Hash(text []byte) attune.KeyHash
	// WithHandle calls fn under the lock of the key, if the key may have a record. fn may change the handle. fn
	// also receives the stamp that the index expects the record to have.
	WithHandle(key attune.KeyHash, fn func(*Handle, base.Stamp))
}

// Records holds the records of one [Index]. No call blocks. A call that takes a handle must be made under the lock
// of the record's key, so that bytes and index change together. Only Write accepts the handle 0.
type Records interface {
	// Read returns the value of a record, as [Store.Get] does.
	Read(h Handle, buf []byte) []byte
	// Head returns the key and the length of the value. The key is valid while the lock is held.
	Head(h Handle) (text []byte, size int)
	// Write replaces the record *h by rec, which it copies as [Store.Put] does, and updates *h. After
	// an error nothing has changed. Errors: ErrTooLarge for a key that is empty or too long, ErrFull.
	Write(h *Handle, key attune.Key, rec base.Record) error
	// Free removes a record.
	Free(h Handle)
	// Prefetch loads the beginning of a record into the processor's cache.
	Prefetch(h Handle)
	// Used is the memory of the records in bytes, overhead included. The memory taken from the
	// operating system stays within 2 % of it, plus 2 MiB.
	Used() int64
	// Unused is the memory in bytes that was taken besides Used: the free parts of pages.
	Unused() int64
	// Compact moves records to keep the memory within the bound that Used describes. Call it after Write and Free,
	// without holding a lock of the index. It stops after a few hundred moves, and reports whether it is worth
	// calling again.
	Compact() (more bool)
}
