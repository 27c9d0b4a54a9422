package sharding

import (
	"iter"

	"github.com/attunekv/attune"
)

// keyOverhead is about how many bytes a key takes in a keyTexts besides its text.
const keyOverhead = 15

// keyTexts is a set of keys that finds the text of a key by its hash. A copier has all keys of a shard in one. A map would
// take more memory for a key than a small item does.
type keyTexts struct {
	hash func(text []byte) attune.KeyHash
	// The parts grow separately, so that no call of add takes long, or needs the memory of the set twice.
	parts [256]keyTable
}

// keyTable is a hash table with linear probing. It stores no hashes, as they follow from the texts.
type keyTable struct {
	texts []byte   // each text follows a byte with its length
	slots []uint32 // where a text begins in texts; 0 in an empty slot
	keys  int
}

func (t *keyTable) textAt(at uint32) []byte {
	end := at + uint32(t.texts[at-1])
	return t.texts[at:end:end]
}

func (k *keyTexts) tableOf(h attune.KeyHash) *keyTable { return &k.parts[h[0]>>56] }

// slotOf returns the slot of t that has the key with the hash h, or else the empty slot in which that key belongs.
func (k *keyTexts) slotOf(t *keyTable, h attune.KeyHash) *uint32 {
	for i := h[1]; ; i++ {
		slot := &t.slots[i%uint64(len(t.slots))]
		if *slot == 0 || k.hash(t.textAt(*slot)) == h {
			return slot
		}
	}
}

// add adds a copy of a key of 1 to 255 bytes. It returns about how many bytes the set has grown.
func (k *keyTexts) add(text []byte) int64 {
	h := k.hash(text)
	t := k.tableOf(h)
	if 2*t.keys >= len(t.slots) {
		k.grow(t)
	}
	slot := k.slotOf(t, h)
	if *slot != 0 {
		return 0
	}
	t.texts = append(t.texts, byte(len(text)))
	*slot = uint32(len(t.texts))
	t.texts = append(t.texts, text...)
	t.keys++
	return int64(len(text)) + keyOverhead
}

func (k *keyTexts) grow(t *keyTable) {
	old := t.slots
	t.slots = make([]uint32, 3*t.keys+8)
	for _, at := range old {
		if at != 0 {
			*k.slotOf(t, k.hash(t.textAt(at))) = at
		}
	}
}

// find returns the text of the key with the hash h, or nil.
func (k *keyTexts) find(h attune.KeyHash) []byte {
	t := k.tableOf(h)
	if t.keys == 0 {
		return nil
	}
	if at := *k.slotOf(t, h); at != 0 {
		return t.textAt(at)
	}
	return nil
}

// all yields the texts, in no order. The set must not change meanwhile.
func (k *keyTexts) all() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for i := range k.parts {
			t := &k.parts[i]
			for _, at := range t.slots {
				if at != 0 && !yield(t.textAt(at)) {
					return
				}
			}
		}
	}
}
