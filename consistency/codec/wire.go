package codec

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/attunekv/attune/internal/transport/wire"
)

// Errors of decoding.
var (
	// ErrCorrupt means that the encoder of this package cannot have written the data.
	ErrCorrupt = errors.New("damaged or foreign data")
	// ErrFormat means that the data has the format of another version of this software.
	ErrFormat = errors.New("data in a format that this version does not know; run the same version of attune everywhere")
)

const (
	// maxSize bounds the size of a value whose bytes are not in the message, so that it fits an int on every
	// platform.
	maxSize = math.MaxInt32
	// maxKey bounds a key's text. No protocol allows keys of more than 250 bytes.
	maxKey = math.MaxUint8
)

// when returns bit if has is true, and 0 otherwise.
func when(has bool, bit uint64) uint64 {
	if has {
		return bit
	}
	return 0
}

// appendKey appends text with its length. It panics if text is too long: a truncated key would be another key, and
// all members would agree on it.
func appendKey(buf, text []byte) []byte {
	if len(text) > maxKey {
		panic(fmt.Sprintf("codec: key of %d bytes", len(text)))
	}
	return append(append(buf, byte(len(text))), text...)
}

// appendNonzero appends v as a uvarint, or nothing if v is 0.
func appendNonzero(buf []byte, v uint64) []byte {
	if v == 0 {
		return buf
	}
	return binary.AppendUvarint(buf, v)
}

func zigzag(v int64) uint64   { return uint64(v)<<1 ^ uint64(v>>63) }
func unzigzag(u uint64) int64 { return int64(u>>1) ^ -int64(u&1) }

// decoder reads the fields that only this package has.
type decoder struct{ wire.Reader }

func (d *decoder) err() error {
	if d.Bad {
		return ErrCorrupt
	}
	return nil
}

// nonzero reads a number that appendNonzero wrote. It returns 0 if the field is absent.
func (d *decoder) nonzero(there bool) uint64 {
	if !there {
		return 0
	}
	v := d.Uvarint()
	d.Check(v != 0)
	return v
}

// u32 converts v, and marks the input as malformed if v does not fit.
func (d *decoder) u32(v uint64) uint32 {
	d.Check(v <= math.MaxUint32)
	return uint32(v)
}

// size converts the size of a value whose bytes are not in the message, and checks it against maxSize.
func (d *decoder) size(v uint64) int {
	if v > maxSize {
		d.Bad = true
		return 0
	}
	return int(v)
}

// list reads the format and the element count n of a list, and returns a decoder of its elements. least is the
// smallest size of an element, in bytes.
func list(data []byte, format byte, least int) (d decoder, n int, err error) {
	if len(data) > 0 && data[0] != format {
		return d, 0, fmt.Errorf("format %d: %w", data[0], ErrFormat)
	}
	d.Rest = data
	d.U8()
	count := d.Uvarint()
	if d.Bad || count > uint64(len(d.Rest)/least) {
		return d, 0, ErrCorrupt
	}
	return d, int(count), nil
}
