// Package codec encodes the messages of both engines: log entries and changes
// (entry.go), forwarded ops (ops.go), and their results (results.go); wire.go has their
// numbers and strings.
//
// Numbers are uvarints, signed ones zigzag. Fields that are mostly zero are omitted, as
// a leading bit set indicates. Values that are mostly near a known one are
// delta-encoded. Each form begins with its version.
//
// Decoded values alias the input. Lengths are checked against the input, and malformed
// data is an error, never a panic. The encoding is canonical: accepted input encodes to
// the same bytes again, so members can compare values by their bytes.
package codec
