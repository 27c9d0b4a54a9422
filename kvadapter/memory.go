package kvadapter

import "github.com/attunekv/attune"

// Memory is a Backend in the memory of this process. It needs no hash table and no locks for its
// records, as the index of a replica has both: there each key has the [Handle] of its record. It needs no
// stamps either: the index frees a record when its entry names other bytes.
type Memory interface {
	Backend
	// Attach returns the records of an index. The methods of Backend find keys through the index that was
	// attached last. A Put that the index does not name, by key and stamp, leaves no record.
	Attach(index Index) Records
}

// Handle names a record of a [Memory]; 0 names none.
type Handle uint32

// Index has the handles of a [Memory].
type Index interface {
	// Hash returns the hash of a key. It takes no lock.
	Hash(text []byte) attune.KeyHash
	// WithHandle calls fn under the lock of the key, if that may have a record. fn may change the handle.
	// The stamp is that of the bytes which the index names.
	WithHandle(key attune.KeyHash, fn func(*Handle, Stamp))
}

// Records are those of one [Index]. No call blocks. One with a handle is made under the lock of its
// key, so bytes and index change together; only Write accepts the handle 0.
type Records interface {
	// Read returns the value of a record, as from [Backend.Get].
	Read(h Handle, buf []byte) []byte
	// Head returns the key and the length of the value. The key is valid while the lock is held.
	Head(h Handle) (text []byte, size int)
	// Write replaces the record *h by rec, which it copies as [Backend.Put] does, and updates *h. After
	// an error nothing has changed. Errors: ErrTooLarge for a key that is empty or too long, ErrFull.
	Write(h *Handle, key attune.Key, rec Record) error
	// Free removes a record.
	Free(h Handle)
	// Prefetch has the processor fetch the beginning of a record.
	Prefetch(h Handle)
	// Used is the memory of the records in bytes, overhead included. The memory taken from the
	// operating system stays within 8 % of it, plus 2 MiB.
	Used() int64
	// Compact keeps that bound, by moving records. Call it after Write and Free, without a lock of the
	// index. It stops after a few hundred moves, and reports whether it is worth calling again.
	Compact() (more bool)
}
