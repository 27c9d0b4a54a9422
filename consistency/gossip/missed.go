package gossip

import (
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune"
)

// maxMissed is how many items a missedItems holds. A client that adds an item does so soon after its miss.
const maxMissed = 1 << 14

// missedItems are the lost items that were read as misses, but that this member could not evict, because it is cut off.
type missedItems struct {
	used     atomic.Bool // spares writes the mutex while the set is empty
	mu       sync.Mutex  // guards the maps
	new, old map[attune.KeyHash]attune.Version
}

// add adds a version of a key. If the set is full, it drops the older half.
func (m *missedItems) add(h attune.KeyHash, v attune.Version) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.new == nil || len(m.new) == maxMissed/2 {
		m.new, m.old = make(map[attune.KeyHash]attune.Version), m.new
	}
	m.new[h] = v
	m.used.Store(true)
}

func (m *missedItems) has(h attune.KeyHash, v attune.Version) bool {
	if v == 0 || !m.used.Load() {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.new[h] == v || m.old[h] == v
}

func (m *missedItems) clear() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.new, m.old = nil, nil
	m.used.Store(false)
}

// miss returns the miss for a lost item that stays in the index.
func (e *Engine) miss(key attune.Key, lost attune.Item) attune.Item {
	if e.fetcher.MajorityEvicts() {
		e.missed.add(key.Hash, lost.Version)
	}
	e.replica.ObserveMiss(key.Hash, lost.Version)
	return absent(lost)
}

// peek returns the item for an op that needs no value. An item that a read has missed counts as absent, but not for a
// delete, which must remove the copies of the peers.
func (e *Engine) peek(op *attune.Op, bump bool) attune.Item {
	it := e.replica.Peek(op.Key, bump)
	if e.missed.has(op.Key.Hash, it.Version) && op.Verb != attune.Delete && e.inMinority() {
		return absent(it)
	}
	return it
}

// forgetMissed empties the set once a majority can supply the values or evict the items.
func (e *Engine) forgetMissed() {
	if e.missed.used.Load() && !e.inMinority() {
		e.missed.clear()
	}
}

// inMinority reports whether at most half of the members are alive, as far as this one knows.
func (e *Engine) inMinority() bool {
	live, away := e.census()
	return len(live)+1 <= away
}
