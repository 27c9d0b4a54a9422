// Package snapshot is the file format of `attune snapshot`: all items of a cluster at one
// moment.
//
// A file is a line of text, which identifies the format to people, followed by blocks. Integers are little endian, and
// the number before a field is its length in bytes:
//
//	"attune snapshot 1\n"        1 is the format
//	blocks: 1 kind; 4 length; that many bytes; 4 CRC-32C of everything before
//	        except checksums, from the first byte of the file
//
//	kind 'h'  the Header, as JSON; the first block
//	kind 'r'  records: 1 key length, 1 to 250; 1 state; 4 flags; 8 expiry;
//	          4 value length; key; value
//	kind 'e'  the Summary, as JSON; the last block
//	kind 'x'  why the file ends here, as text: the snapshot is incomplete
//
// A checksum covers everything before it, so a lost, repeated or misplaced block is detected at the next one. A record
// is in one block: small ones share a block, a large one has its own. Both sides need memory for one block, whatever
// the size of the file. A reader that reaches the end has read exactly what was written. It returns records before it
// has reached the end, so a caller that must not act on an incomplete file reads it twice.
//
// Expiry is in Unix milliseconds by the clock of the cluster, which may be wrong: Header has
// both clocks at that moment, and [Header.Left] converts.
//
// Versions and cas values are not in a file: they have a meaning only in their cluster.
package snapshot
