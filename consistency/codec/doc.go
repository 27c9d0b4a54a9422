// Package codec encodes the messages of both engines: log entries and changes
// (entry.go), the receipts in an entry (receipts.go), forwarded ops (ops.go), and their results (results.go); wire.go has
// their numbers and strings.
//
// Numbers are uvarints, signed ones zigzag. Fields that are usually zero are optional: a leading bitmap shows which
// of them are present. Numbers that are usually near a known number are delta-encoded. Each encoding begins with
// its format version.
//
// Decoded values alias the input; see [Retainable]. Lengths are checked against the input, and malformed
// data is an error, never a panic. The encoding is canonical, except for receipts: accepted input encodes to
// the same bytes again, so members can compare values by their bytes.
package codec
