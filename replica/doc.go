// Package replica is one controller's copy of a shard: the versions, with the bytes in a backend.
//
// For every key it keeps an index entry of 48 bytes (hash, versions, cas unique, flags,
// expiry, size, recency), and leaves the bytes to a [kvadapter.Backend], stamped with the version
// that wrote them. If a backend restarted, evicted, hung or returned with old data, the stamps do
// not match, and the bytes are not used.
//
// # Parts
//
// Each part is a package with its own state, and imports only parts that are listed above it:
//
//	index     the entries of all keys
//	room      the limits, and how full the replica is
//	policy    the use of the items, and which one is evicted
//	values    the bytes, in this process, on disk or on cache servers; and which of them are missing
//	transfer  copies of the state, for a peer, a restart or a user's file
//
// A [Replica] has one of each, and keeps the operations that need several:
//
//	reading   Peek, Get, TryGet (replica.go); batch.go, inspect.go, stats.go, survey.go
//	writing   Apply (apply.go), Merge (merge.go); their events (watch.go)
//	removing  Dead (evict.go); Collect, Free (collect.go); [Purge] (purge.go)
//
// # Requests
//
// A set: the engine stamps a [attune.Change] and calls Apply, which locks the key's segment,
// compares versions and updates the entry. If the backend is a [kvadapter.Memory], it is written
// under the same lock, so bytes and index change together. Otherwise the bytes are put into a
// [writebehind.Queue], where they can be read at once, and AwaitStored waits until the backend has
// them.
//
// A get: Get finds the entry, takes the bytes from the queue, the cache or the backend, and
// compares stamps. If they differ and the index has not changed meanwhile, the bytes are missing and
// the result is [ErrMissing]: the engine gets them from a peer, or removes exactly that version and
// reports a miss.
//
// A replica drops an entry only by a Change, also for expiry and eviction: Victim and Dead merely
// propose. Without [Options.Tombstones] a delete removes the entry. With a single controller no
// deleted value comes back, as its clock issues each version once; a change stamped before the
// delete and applied after it is concurrent with it, and may win. An engine with peers must apply
// changes in one order everywhere, as a log has them, or keep tombstones.
//
// # Tombstones
//
// With [Options.Tombstones] deletions are kept in the index, and Merge replaces Apply. Replicas
// receive changes in different orders, more than once, and some only by reconciliation. So the
// state of a key must follow from the set of its changes alone: every entry has a [index.Mark], and the
// newest wins. There are four ways to remove an item:
//
//   - A delete has a version of its own, and leaves a tombstone.
//   - An eviction, for memory or because the bytes are lost, must never replace a write. It
//     removes exactly one version: the entry keeps that version, as a tombstone. Replicas that
//     evict the same version independently have the same entry.
//   - An expired item needs no change: all replicas know its expiry, and each frees the bytes
//     when its clock reaches it. The entry stays, or an older version could come back from a
//     replica that still has it.
//   - A flush is one version, the floor. Entries with that version or an older one count as
//     absent, and are removed when they are found.
//
// Tombstones are dropped up to a horizon: a version up to which all replicas have all changes, by
// agreement of the engines. [Replica.Collect] drops them without reading a clock. A change with
// such a version that arrives later, for a key without an entry, is rejected, as its item was
// deleted. Until then a tombstone costs an entry, so evicting items frees their bytes only.
//
// The index may name items without bytes here: it received only their hash, or a touch of a version that has not
// arrived. Reading such an item returns ErrMissing, and Restore adds the bytes.
package replica
