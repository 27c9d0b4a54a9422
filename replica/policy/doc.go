// Package policy decides which item a full replica evicts. It only proposes: the engine removes the item by a change.
//
// A set calls [Policy.NoteWrite], and a get [Policy.NoteRead], under the lock of the entry. They record in the entry when
// and how often it was used (use.go). If the set has taken the replica over its limit, the engine calls [Policy.Victim].
// That returns an expired or flushed item if there is one (victim_dead.go), and otherwise the worst of a sample (victim.go).
// When the removal is applied, [Policy.NoteRemoval] counts it, and shows it to each open [Tap].
//
// The [Adaptive] policy ranks items by two rules:
//
//   - The least age: an item stays until half as many bytes as the cache holds have been written since its last use,
//     unless no older item is left. An entry has only the time of that use. So a history records how much had been
//     written at which time (history.go), and turns the least age into a [Cutoff].
//   - Of the older items, the one with the fewest expected hits for its memory goes first. A forecast learns these from
//     the hits and removals of similar items (forecast.go).
//
// Logs carry no reads, so the use of the items is sent to peers (reads.go) and saved for a restart (use_saved.go). A
// [Miniature] applies the same rules to a sample of the keys, to predict the misses at other sizes.
//
// Times of the type uint64 are those of the index: see [index.Time].
package policy
