// Package wire has what all messages between controllers share: the table of their kinds, and a reader for
// their fields. Logs on disk use the same reader.
//
// Numbers of a fixed size are little-endian. Others are varints of package encoding/binary.
package wire

import (
	"encoding/binary"
	"math/bits"
	"slices"
)

// Reader reads fields from the front of a message. After an error, Bad is set and all reads return zeros, so the caller
// checks only once, at the end.
type Reader struct {
	Rest []byte
	Bad  bool
}

// Check sets Bad if ok is false.
func (r *Reader) Check(ok bool) {
	if !ok {
		r.Bad = true
	}
}

// Take reads n bytes, which alias the message. Appending to them does not overwrite what follows.
func (r *Reader) Take(n uint64) []byte {
	if r.Bad || n > uint64(len(r.Rest)) {
		r.Bad = true
		return nil
	}
	b := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return b
}

// U8 reads a byte.
func (r *Reader) U8() byte {
	if r.Bad || len(r.Rest) == 0 {
		r.Bad = true
		return 0
	}
	b := r.Rest[0]
	r.Rest = r.Rest[1:]
	return b
}

// U16 reads 2 bytes.
func (r *Reader) U16() uint16 {
	b := r.Take(2)
	if r.Bad {
		return 0
	}
	return binary.LittleEndian.Uint16(b)
}

// U64 reads 8 bytes.
func (r *Reader) U64() uint64 {
	b := r.Take(8)
	if r.Bad {
		return 0
	}
	return binary.LittleEndian.Uint64(b)
}

// Uvarint reads a varint. It accepts the shortest form only, so that a message has one encoding.
func (r *Reader) Uvarint() uint64 {
	if !r.Bad && len(r.Rest) > 0 && r.Rest[0] < 0x80 {
		return uint64(r.U8())
	}
	v, n := binary.Uvarint(r.Rest)
	if r.Bad || n <= 0 || n != (bits.Len64(v)+6)/7 {
		r.Bad = true
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Varint reads a signed varint.
func (r *Reader) Varint() int64 {
	u := r.Uvarint()
	return int64(u>>1) ^ -int64(u&1)
}

// Limited reads a varint, and sets Bad if it exceeds most.
func (r *Reader) Limited(most uint64) int {
	n := r.Uvarint()
	if n > most {
		r.Bad = true
		return 0
	}
	return int(n)
}

// Count reads the length of a list whose elements each take least bytes or more. It sets Bad if the rest of the message
// is too short for the list.
func (r *Reader) Count(least int) int {
	n := r.Uvarint()
	if n > uint64(len(r.Rest)/least) {
		r.Bad = true
		return 0
	}
	return int(n)
}

// Flag reads what [AppendFlag] wrote.
func (r *Reader) Flag() bool {
	b := r.U8()
	r.Check(b <= 1)
	return b == 1
}

// Sized reads what [AppendSized] wrote. The result aliases the message.
func (r *Reader) Sized() []byte { return r.Take(r.Uvarint()) }

// Text reads what [AppendText] wrote.
func (r *Reader) Text() string { return string(r.Take(uint64(r.U8()))) }

// End reports whether the whole message was read without an error.
func (r *Reader) End() bool { return !r.Bad && len(r.Rest) == 0 }

// AppendFlag appends a byte that is 0 or 1.
func AppendFlag(b []byte, set bool) []byte {
	if set {
		return append(b, 1)
	}
	return append(b, 0)
}

// AppendText appends the length of s in one byte, and s, which has at most 255 bytes.
func AppendText(b []byte, s string) []byte {
	return append(append(b, byte(len(s))), s...)
}

// AppendSized appends the length of data as a varint, and data.
func AppendSized[T []byte | string](b []byte, data T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(data))), data...)
}

// PrefixSize inserts the length of b[from:] before it. It produces the same encoding as [AppendSized], for data that
// was encoded in place.
func PrefixSize(b []byte, from int) []byte {
	var size [binary.MaxVarintLen64]byte
	return slices.Insert(b, from, binary.AppendUvarint(size[:0], uint64(len(b)-from))...)
}
