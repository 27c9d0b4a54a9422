// Package sketch finds the difference of two large sets at a cost that depends on the size of the difference. Two
// replicas that each hold millions of records, and differ in a hundred, identify those hundred from about 150 cells
// of 26 bytes.
//
// A [Cell] is the XOR of many items, and their count. Every item is in cell 0, and in cell i with probability
// 1/(1+i/2), so later cells hold fewer items. Subtracting the cells of one set from the cells of another cancels the
// items that both have. Some cells are then left with one item, which a checksum confirms. Removing that item from
// all its cells leaves further cells with one item. Cell 0 holds every item, so decoding is complete when cell 0 is
// empty. The size of the difference need not be known beforehand: if decoding fails, request more cells.
//
// These are rateless invertible Bloom lookup tables: Lei Yang, Yossi Gilad,
// Mohammad Alizadeh, "Practical Rateless Set Reconciliation", SIGCOMM 2024,
// arXiv:2402.02668.
//
//	walk.go     which cells an item is in; the checksum and its secret
//	sketch.go   Item, Cell; Sketch: some cells of a set
//	live.go     Live: the first cells of a set, kept while it changes
//	decoder.go  Decoder: from two sets' cells to what only one of them has
//	wire.go     cells as bytes
//
// The cells depend only on the set and the cluster's secret, not on the peer or on the order of changes. So a replica
// does not encode its set on request, but keeps the first cells up to date ([Live]). That costs 0.4 µs per
// overwritten key, and less for a key that is overwritten often. Two replicas can then be compared without reading
// their records. If cell 0 is equal, the sets are equal.
//
// To reconcile, each side copies its cells at one moment. One side sends its copy in blocks. The other passes them,
// with its own, to [Decoder.Add] until decoding is complete. If a difference needs more cells than are kept, each
// side fills another [Sketch] with the further cells, in one pass over its records. Changes during the pass must be
// applied to that Sketch as well, in any order.
//
// # What must be the same everywhere
//
// Two builds that map an item to different cells would find differences for ever. So the mapping uses arithmetic that
// rounds identically on every machine, and golden_test.go pins it. Cells are encoded one after the other, in
// little-endian order, without a length or a header:
//
//	u64 key | u64 mark | u64 sum | zigzag varint of count - expected
//
// where expected is 2*items/(2+i) for cell i, and items is the size of the sender's set. That is 25 or 26 bytes per
// cell, for sets of thousands and of millions.
package sketch
