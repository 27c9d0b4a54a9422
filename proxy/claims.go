package proxy

import (
	"hash/maphash"
	"sync"
	"time"
)

// claims remembers for which stale items a repeated mg has lately been made the winner. A failover repeats the reads of many
// clients at once, and one winner for each item is enough. The zero value has none.
type claims struct {
	mu     sync.Mutex
	recent [1024]claim // by the hash of the key; a collision costs one more winner
}

type claim struct {
	hash uint64
	at   time.Time
}

var claimSeed = maphash.MakeSeed()

// grant reports whether the client of an mg is to renew its item. It is not if another client has been told to since began,
// when this mg was first sent.
func (all *claims) grant(key []byte, began time.Time) bool {
	hash := maphash.Bytes(claimSeed, key)
	all.mu.Lock()
	defer all.mu.Unlock()
	last := &all.recent[hash%uint64(len(all.recent))]
	if last.hash == hash && !last.at.Before(began) {
		return false
	}
	*last = claim{hash, time.Now()}
	return true
}
