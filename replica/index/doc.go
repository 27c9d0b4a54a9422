// Package index is what a replica knows about its keys: an [Entry] of 48 bytes for each, in 256 segments with a lock
// each. It has no values, and does not decide which change wins.
//
// A set locks the [Segment] of its key, and looks for the entry with Find. It begins an [Edit] with [Index.Add] or
// [Index.Change], writes the item with [Index.Set], and ends with [Index.Commit]. These keep the totals, and first give
// the old entry to each open [View]. A get calls [Index.Visible] instead, which leaves out tombstones, the items up to the
// floor of a flush, and those that [Rules] hide.
//
// There are three ways to read all entries while they change:
//
//   - A [Pass] is the cheapest, and may visit an entry twice.
//   - A [Cursor] visits each key once at most.
//   - A [View] is a segment as it was at one moment, by copy-on-write.
//
// [Index.WalkExpired] reads only the pages that may have expired items.
//
// An install replaces any number of entries at once, behind a [Gate]. Its entries arrive as [FlatEntry] records.
//
// Times of the type uint64 are milliseconds since [Epoch]: see [Time] and [Clock].
package index
