// Package embedded is the backend in the memory of the process. [Store] implements kvadapter.Memory, and its zero value
// is ready for use.
//
// It has no hash table and no locks for its records. The replica attaches its [Index] and gets the [Records] of that
// index. For a set it calls Write under the lock of the key, with the [Handle] in the key's index entry. Write
// overwrites the old record if the new one fits the same chunk, and else changes the handle. For a get, Read appends
// the value of that handle to the caller's buffer.
//
// # Layout
//
// Memory is pages of 40 KiB cut into chunks of one size (pages.go). A record is one chunk, or several if
// it is long; a value of [base.Large] or more is kept in the caller's slice, without a copy (record.go). Chunks
// are named by 32-bit handles. The garbage collector sees a few thousand pages without pointers, however many
// records there are. A record takes 3 bytes besides key and value, rounded up to a chunk.
//
// Free chunks of one size cannot hold records of another size, and deleted records leave holes. When holes cost
// more than kvadapter.Records allows, the sparsest pages are emptied: their records move to other pages with the same
// chunk size, and the empty page is reused for any size or goes back to the heap (drain.go).
//
// # Why not a cache library
//
// Only the replica may evict or expire an item, and no cache library leaves that to its caller. freecache and
// bigcache keep a ring buffer that overwrites the oldest entries when it is full; bigcache also lets one of two
// keys with the same hash replace the other, and freecache refuses entries over a 1024th of its size. ristretto may
// drop a Set. otter and theine evict by a policy of their own, and hold each record as objects of the Go heap:
// several times the overhead for a small record, and work for the garbage collector that grows with the number of
// items.
package embedded
