package transfer

import "github.com/attunekv/attune"

// changedItem is an item of a Save without its value. It has half the size of an Item, and no pointer for the garbage
// collector to scan: over an external backend, each eviction during a Save adds one.
type changedItem struct {
	version, stored        attune.Version
	cas                    uint64
	expires                int64
	flags, size, accessed  uint32
	stale, leased, fetched bool
}

// changedItems holds the changed items of one segment. The zero value is empty.
type changedItems map[attune.KeyHash]changedItem

func (m *changedItems) put(h attune.KeyHash, it attune.Item) {
	if *m == nil {
		*m = make(changedItems)
	}
	(*m)[h] = changedItem{
		version: it.Version, stored: it.Stored, cas: it.CAS, expires: it.Expires,
		flags: it.Flags, size: uint32(it.Size), accessed: uint32(it.Accessed),
		stale: it.Stale, leased: it.Leased, fetched: it.Fetched,
	}
}

func (m *changedItems) get(h attune.KeyHash) (attune.Item, bool) {
	c, ok := (*m)[h]
	return attune.Item{
		Version: c.version, Stored: c.stored, CAS: c.cas, Expires: c.expires,
		Flags: c.flags, Size: int(c.size), Accessed: int64(c.accessed),
		Stale: c.stale, Leased: c.leased, Fetched: c.fetched,
	}, ok
}
