package header

import (
	"encoding/binary"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Size is the length of a header in bytes.
const Size = 16

// magic starts every record. It is not valid text, and is not the prefix of a format that clients
// commonly store (gzip, zstd, pickle, Java and PHP objects).
const magic = 0x54a7

// The formats say what follows the header.
const (
	Plain    = 1 // the value
	WithText = 2 // the key's text and the value; only on memcached
)

// Append appends a header to dst.
func Append(dst []byte, format uint16, stamp base.Stamp) []byte {
	dst = binary.LittleEndian.AppendUint16(dst, magic)
	dst = binary.LittleEndian.AppendUint16(dst, format)
	dst = binary.LittleEndian.AppendUint32(dst, stamp.Gen)
	return binary.LittleEndian.AppendUint64(dst, uint64(stamp.Version))
}

// Cut returns the format and the stamp at the beginning of raw, and all that follows as the Value, without a copy.
// The format is 0 if raw does not begin with a header.
func Cut(raw []byte) (format uint16, rec base.Record) {
	if len(raw) < Size || binary.LittleEndian.Uint16(raw) != magic {
		return 0, base.Record{}
	}
	rec.Stamp.Gen = binary.LittleEndian.Uint32(raw[4:])
	rec.Stamp.Version = attune.Version(binary.LittleEndian.Uint64(raw[8:]))
	rec.Value = raw[Size:]
	return binary.LittleEndian.Uint16(raw[2:]), rec
}
