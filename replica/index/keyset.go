package index

import (
	"math"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune"
)

// KeySet is a bounded set of keys, with their texts, for which work is pending.
type KeySet struct {
	Limit int          // more keys are not added
	n     atomic.Int64 // len(keys)
	mu    sync.Mutex   // taken under the lock of a segment
	keys  map[attune.KeyHash][]byte
}

// Add adds a key, unless its text is nil. It reports whether the set has the key afterwards.
func (k *KeySet) Add(key attune.Key) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if has := k.keys[key.Hash] != nil; has || key.Text == nil || len(k.keys) == k.Limit {
		return has
	}
	if k.keys == nil {
		k.keys = make(map[attune.KeyHash][]byte)
	}
	k.keys[key.Hash] = append([]byte(nil), key.Text...)
	k.n.Store(int64(len(k.keys)))
	return true
}

// Take removes a key, and reports whether it was there.
func (k *KeySet) Take(h attune.KeyHash) bool {
	if k.n.Load() == 0 {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	_, ok := k.keys[h]
	delete(k.keys, h)
	k.n.Store(int64(len(k.keys)))
	return ok
}

// Len returns the number of keys.
func (k *KeySet) Len() int { return int(k.n.Load()) }

// TakeAll empties the set, and returns its keys.
func (k *KeySet) TakeAll() []attune.Key { return k.TakeSome(math.MaxInt) }

// TakeSome removes up to most keys, chosen at random, and returns them.
func (k *KeySet) TakeSome(most int) []attune.Key {
	if k.n.Load() == 0 {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	keys := make([]attune.Key, 0, min(len(k.keys), most))
	for h, text := range k.keys {
		if len(keys) == most {
			break
		}
		keys = append(keys, attune.Key{Text: text, Hash: h})
	}
	if len(keys) == len(k.keys) {
		k.keys = nil // a map never shrinks
	}
	for _, key := range keys {
		delete(k.keys, key.Hash)
	}
	k.n.Store(int64(len(k.keys)))
	return keys
}
