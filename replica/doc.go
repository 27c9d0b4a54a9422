// Package replica is one controller's copy of a shard: the versions, with the bytes in a backend.
//
// For every key it keeps an index entry of 48 bytes (hash, versions, cas unique, flags,
// expiry, size, recency), and leaves the bytes to a [kvadapter.Backend], stamped with the version
// that wrote them. If a backend restarted, evicted, hung or returned with old data, the stamps do
// not match, and the bytes are not used.
//
// # Parts
//
// Each part has its own state, and uses only the parts listed above it:
//
//	clock     the times for recency and expiry (clock.go)
//	watchers  subscriptions to events (watch.go)
//	hot       a cache of frequently read values of an external backend (hot.go)
//	rules     the flushed prefixes (prefix.go)
//	index     256 segments of entries, and their totals (index.go, entry.go, origin.go, segment.go,
//	          table.go, rehash.go); scans while it changes (pass.go, cursor.go); copy-on-write (view.go); the records of
//	          a backend in this process (memory.go), or the keys of cache servers (keys.go)
//	renewer   the expiry of records on cache servers (renew.go)
//	cleaner   deletes records that the index does not name (orphans.go), and frees their
//	          disk space (shrink.go)
//	bound     the capacity in cache servers (bound.go)
//	auditor   finds the records that cache servers have lost (audit.go, verify.go)
//
// A [Replica] has one of each, and the [writebehind.Queue] of its backend. Its operations:
//
//	reading         Peek, Get, TryGet (replica.go); scan.go, inspect.go, stats.go, ages.go, survey.go
//	writing         Apply (apply.go), Merge (merge.go); queueing the bytes (backend.go)
//	eviction        the limits (evict.go, capacity.go), also shared ([Pool]); the use of items (use.go, ghosts.go),
//	                also on peers (reads.go); what follows from it (forecast.go); Victim (victim.go);
//	                reporting evictions ([Tap]); the policies without a replica ([Miniature])
//	removing        Dead (evict.go); Collect, Free (collect.go); [Purge] (purge.go)
//	read repair     Restore, Lacking (restore.go); [Refill] (refill.go)
//	state transfer  the index (snapshot.go, install.go, prepared.go, gate.go); the values (export.go, import.go, stream.go);
//	                both from a damaged state (salvage.go)
//	snapshot        [Save]: the items of one moment, for a user's file (save.go)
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
// compares stamps. If they differ and the index has not changed meanwhile, the bytes are lost and
// the result is [ErrGone]: the engine gets them from a peer, or removes exactly that version and
// reports a miss.
//
// A new replica of an engine with peers: an existing replica snapshots its index at a position of its log and sends
// it; the new replica Installs it and applies the log from there. The bytes follow, by Export and Import, or one by
// one with Restore. They may be newer than the IndexSnapshot: versions that the index does not name yet are
// skipped, as the log delivers them. Once the new replica has imported a whole Export, and applied the log up to
// the exporter's position at the end of that Export, it has all bytes that the exporter had.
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
// state of a key must follow from the set of its changes alone: every entry has a [Mark], and the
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
// arrived. Reading such an item returns ErrGone, and Restore adds the bytes.
package replica
