package pebble

import (
	"encoding/binary"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// A record in Pebble's files, in little endian, under the 16 bytes of its hash:
//
//	1  pebbleFormat
//	4  generation
//	8  version
//	1  length of the text
//	   text
//	   value
//
// Pebble has a checksum on each block of records.
const (
	pebbleFormat = 1
	// The offsets of the fields, and the length of the header that precedes the text.
	pebbleGenAt     = 1
	pebbleVersionAt = 5
	pebbleTextLenAt = 13
	pebbleHead      = 14
)

// pebbleKey returns the Pebble key for a hash. It is big endian, so that Scan follows the index's order.
func pebbleKey(h attune.KeyHash) (b [16]byte) {
	binary.BigEndian.PutUint64(b[:], h[0])
	binary.BigEndian.PutUint64(b[8:], h[1])
	return b
}

// encodePebble encodes a record into b, whose length must be pebbleHead plus the lengths of text and value.
func encodePebble(b []byte, rec base.Record, text []byte) {
	b[0] = pebbleFormat
	binary.LittleEndian.PutUint32(b[pebbleGenAt:], rec.Stamp.Gen)
	binary.LittleEndian.PutUint64(b[pebbleVersionAt:], uint64(rec.Stamp.Version))
	b[pebbleTextLenAt] = byte(len(text))
	copy(b[pebbleHead:], text)
	copy(b[pebbleHead+len(text):], rec.Value)
}

// decodePebble decodes a record without copying. ok is false if b is not a record of this format.
func decodePebble(b []byte) (stamp base.Stamp, text, value []byte, ok bool) {
	if len(b) < pebbleHead || b[0] != pebbleFormat {
		return base.Stamp{}, nil, nil, false
	}
	textLen := int(b[pebbleTextLenAt])
	if textLen == 0 || textLen > base.MaxKey || len(b) < pebbleHead+textLen {
		return base.Stamp{}, nil, nil, false
	}
	stamp = base.Stamp{Gen: binary.LittleEndian.Uint32(b[pebbleGenAt:]), Version: attune.Version(binary.LittleEndian.Uint64(b[pebbleVersionAt:]))}
	text = b[pebbleHead : pebbleHead+textLen]
	return stamp, text, b[pebbleHead+len(text):], true
}
