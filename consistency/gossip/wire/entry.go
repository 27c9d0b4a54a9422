package wire

import (
	"encoding/binary"
	"math"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

// Reconciliation and the journal encode an index entry as follows:
//
//	head u8
//	key: uvarint length and text, with entryText; else the hash, 2 u64
//	version u64
//	unless deleted: uvarint version - stored, uvarint cas XOR stored,
//	uvarint flags, uvarint expires, uvarint size, with entryValue as many bytes
//
// Unlike in an update, the value may be missing. It may also have been stored by an older version than the entry's,
// if the item was touched since.
const (
	entryText = 1 << iota
	entryValue
	entryDeleted
	entryEvicted // a tombstone with the version of the evicted item
	entryStale
	entryLeased
	entryBits = 1<<iota - 1
)

// maxText is the maximum length of a key, in bytes.
const maxText = 250

// AppendEntry appends the encoding of an index entry. With bare, it omits the value and the text of the key.
func AppendEntry(b []byte, h *replica.Held, bare bool) []byte {
	it := &h.Item
	head := byte(0)
	set := func(is bool, bit byte) {
		if is {
			head |= bit
		}
	}
	// Without the value, the receiver does not need the text of the key.
	set(h.Key.Text != nil && !bare, entryText)
	set(it.Value != nil && !bare && h.Key.Text != nil, entryValue)
	set(it.Deleted, entryDeleted)
	set(h.Mark.Evicted(), entryEvicted)
	set(it.Stale, entryStale)
	set(it.Leased, entryLeased)
	b = append(b, head)
	if head&entryText != 0 {
		b = binary.AppendUvarint(b, uint64(len(h.Key.Text)))
		b = append(b, h.Key.Text...)
	} else {
		b = binary.LittleEndian.AppendUint64(b, h.Key.Hash[0])
		b = binary.LittleEndian.AppendUint64(b, h.Key.Hash[1])
	}
	b = binary.LittleEndian.AppendUint64(b, uint64(it.Version))
	if it.Deleted {
		return b
	}
	b = binary.AppendUvarint(b, uint64(it.Version-it.Stored))
	b = binary.AppendUvarint(b, it.CAS^uint64(it.Stored))
	b = binary.AppendUvarint(b, uint64(it.Flags))
	b = binary.AppendUvarint(b, uint64(it.Expires))
	b = binary.AppendUvarint(b, uint64(it.Size))
	if head&entryValue != 0 {
		b = append(b, it.Value...)
	}
	return b
}

// Entry decodes an entry into the change that reproduces it. A key sent as text
// has no hash yet. Text and value alias the frame.
func (r *Reader) Entry() (c attune.Change, ok bool) {
	head := r.U8()
	it := &c.Item
	if head&entryText != 0 {
		c.Key.Text = r.Take(uint64(r.Limited(maxText)))
	} else {
		c.Key.Hash = attune.KeyHash{r.U64(), r.U64()}
	}
	it.Version = attune.Version(r.U64())
	c.Prior = attune.AnyVersion
	if head&entryDeleted != 0 {
		it.Deleted = true
		if head&entryEvicted != 0 {
			c.Prior = it.Version
		}
		head &^= entryDeleted | entryEvicted | entryText
		return c, !r.Bad && head == 0 && valid(it.Version)
	}
	it.Stored = it.Version - attune.Version(r.Uvarint())
	it.CAS = r.Uvarint() ^ uint64(it.Stored)
	it.Flags = uint32(r.Limited(math.MaxUint32))
	it.Expires = int64(r.Uvarint())
	it.Size = r.Limited(math.MaxInt32)
	it.Stale, it.Leased = head&entryStale != 0, head&entryLeased != 0
	if head&entryValue != 0 {
		it.Value = r.Take(uint64(it.Size))
		if it.Value == nil {
			it.Value = []byte{}
		}
		r.Bad = r.Bad || head&entryText == 0
	}
	validHead := head&entryEvicted == 0 && head&^entryBits == 0
	validVersions := valid(it.Version) && valid(it.Stored) && it.Stored <= it.Version
	validKey := c.Key.Text == nil || len(c.Key.Text) > 0
	return c, !r.Bad && validHead && validVersions && validKey && it.Expires >= 0
}

// valid reports whether v can be the version of an entry: Mark needs the highest bit,
// which is 0 until 2089.
func valid(v attune.Version) bool { return v != 0 && v>>63 == 0 }
