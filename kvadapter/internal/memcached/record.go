package memcached

import (
	"encoding/binary"
	"encoding/hex"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/header"
)

// A record in memcached is a header and then the value. If the key's text cannot be derived from the stored key, the
// text is stored between the two, with its length in little endian:
//
//	header of the format Plain    | value
//	header of the format WithText | text length 4 | text | value

// memcachedOverhead is a record's size without its value.
func memcachedOverhead(text []byte) int {
	if verbatim(text) {
		return header.Size
	}
	return header.Size + 4 + len(text)
}

func appendMemcachedRecord(dst, text []byte, rec base.Record) []byte {
	format := uint16(header.Plain)
	if !verbatim(text) {
		format = header.WithText
	}
	dst = header.Append(dst, format, rec.Stamp)
	if format == header.WithText {
		dst = binary.LittleEndian.AppendUint32(dst, uint32(len(text)))
		dst = append(dst, text...)
	}
	return append(dst, rec.Value...)
}

// digest returns the client flags of a record's item, by which a probe recognizes the record without reading it. They
// are never 0, as those of earlier releases are. The multipliers are odd, with well mixed bits, so that close stamps
// have different digests.
func digest(s base.Stamp) uint32 {
	mixed := uint64(s.Version)*0x9e3779b97f4a7c15 + uint64(s.Gen)*0xbf58476d1ce4e5b9
	return max(uint32(mixed>>32), 1)
}

// parseMemcachedRecord returns the record in raw, and reports whether raw is a record. The results share the memory
// of raw. The Value of a record is never nil. text is nil if the record is stored under the key's text itself.
func parseMemcachedRecord(raw []byte) (text []byte, rec base.Record, ok bool) {
	format, rec := header.Cut(raw)
	switch format {
	case header.Plain:
		return nil, rec, true
	case header.WithText:
		if len(rec.Value) < 4 {
			return nil, base.Record{}, false
		}
		n, rest := binary.LittleEndian.Uint32(rec.Value), rec.Value[4:]
		if uint64(n) > uint64(len(rest)) || verbatim(rest[:n]) {
			return nil, base.Record{}, false
		}
		text, rec.Value = rest[:n:n], rest[n:]
		return text, rec, true
	}
	return nil, base.Record{}, false
}

// memcachedHashed is the first byte of the stored key if the key's text cannot be used as a memcached key.
const memcachedHashed = 0xff

// memcachedKeySize is the length of the longest stored key, and memcachedHashedSize that of a hashed one.
const (
	memcachedKeySize    = 250
	memcachedHashedSize = 33
)

// memcachedKey returns the key that a record is stored under: the text itself if the text protocol allows it, else
// memcachedHashed and the hash in hex. A text that starts with memcachedHashed is hashed too, so the two never
// collide.
func memcachedKey(key attune.Key) string {
	if verbatim(key.Text) {
		return string(key.Text)
	}
	var hash [16]byte
	binary.BigEndian.PutUint64(hash[:8], key.Hash[0])
	binary.BigEndian.PutUint64(hash[8:], key.Hash[1])
	return string(hex.AppendEncode([]byte{memcachedHashed}, hash[:]))
}

// hashInName returns the hash from which memcachedKey has made a stored key, or zero if it has not.
func hashInName(name string) attune.KeyHash {
	if len(name) != memcachedHashedSize || name[0] != memcachedHashed {
		return attune.KeyHash{}
	}
	hash, err := hex.DecodeString(name[1:])
	if err != nil {
		return attune.KeyHash{}
	}
	return attune.KeyHash{binary.BigEndian.Uint64(hash[:8]), binary.BigEndian.Uint64(hash[8:])}
}

// verbatim reports whether text can be used unchanged as the stored key.
func verbatim(text []byte) bool {
	if len(text) == 0 || len(text) > memcachedKeySize || text[0] == memcachedHashed {
		return false
	}
	for _, b := range text {
		if b <= ' ' || b == 0x7f {
			return false
		}
	}
	return true
}
