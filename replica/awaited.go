package replica

import (
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune"
)

// maxAwaited bounds the keys in awaited. Of more, the values are fetched when they are read.
const maxAwaited = 1 << 20

// awaited is the keys whose values are not in this process, though the index names them: a touch
// may arrive before the value that it keeps. Both replicas then have the same entry, so that
// reconciliation does not find the difference.
type awaited struct {
	n    atomic.Int64 // len(keys)
	mu   sync.Mutex   // taken under the lock of a segment
	keys map[attune.KeyHash][]byte
}

func (a *awaited) add(key attune.Key) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if key.Text == nil || len(a.keys) == maxAwaited {
		return
	}
	if a.keys == nil {
		a.keys = make(map[attune.KeyHash][]byte)
	}
	a.keys[key.Hash] = append([]byte(nil), key.Text...)
	a.n.Store(int64(len(a.keys)))
}

// take removes a key, and reports whether it was there.
func (a *awaited) take(h attune.KeyHash) bool {
	if a.n.Load() == 0 {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	_, ok := a.keys[h]
	delete(a.keys, h)
	a.n.Store(int64(len(a.keys)))
	return ok
}

// Await has Awaited return a key again.
func (r *Replica) Await(key attune.Key) { r.awaited.add(key) }

// Awaited returns the keys whose values are to be fetched from a peer, as they did not arrive with
// the changes that name them, and forgets them.
func (r *Replica) Awaited() []attune.Key {
	keys := r.awaited.takeAll()
	for _, key := range keys {
		if r.PrefixFloor(key.Text) != 0 { // the value of a flushed item is not fetched
			r.rules.unlisted.add(key)
		}
	}
	return keys
}

func (a *awaited) takeAll() []attune.Key {
	if a.n.Load() == 0 {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	keys := make([]attune.Key, 0, len(a.keys))
	for h, text := range a.keys {
		keys = append(keys, attune.Key{Text: text, Hash: h})
	}
	a.keys = nil
	a.n.Store(0)
	return keys
}
