package kvadapter

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/embedded"
)

// Memory is a Backend in the memory of this process. It needs no hash table and no locks for its records, because
// the index of a replica provides both: the entry of each key holds the [Handle] of its record. It needs no stamps
// either: the index frees a record when its entry names other bytes.
type Memory interface {
	Backend
	// Attach returns the records of an index. The methods of Backend find keys through the index that was attached
	// last. A Put whose key and stamp are not in the index leaves no record.
	Attach(index Index) Records
}

// Handle is a uint32 that names a record of a [Memory]; 0 names none.
type Handle = embedded.Handle

// FirstHandle is the lowest Handle that the embedded backend uses.
const FirstHandle Handle = embedded.FirstHandle

// FirstOverflowHandle is the lowest Handle whose record belongs to [Overflowing.Overflow].
const FirstOverflowHandle Handle = embedded.FirstOverflowHandle

// Index is the index of a replica, as a [Memory] sees it: it maps keys to handles. [embedded.Index] has the methods.
type Index = embedded.Index

// Records holds the records of one [Index]. [embedded.Records] has the methods, and the rules for locks.
type Records = embedded.Records

// Overflowing is implemented by [Records] that hold more than a Handle can name.
type Overflowing interface {
	// Overflow returns where to call Read, Head, Free and Prefetch for a key whose handle is at least
	// FirstOverflowHandle.
	Overflow(key attune.KeyHash) Records
}
