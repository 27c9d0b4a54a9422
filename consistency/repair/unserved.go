package repair

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
)

// An unservedKeys holds maxUnserved keys at most, and is emptied unservedFor after the last one was added. A client that
// adds an item does so soon after its miss.
const (
	maxUnserved = 1 << 14
	unservedFor = time.Minute
)

// MayHaveMissed reports whether a client of any member may just have read a key as a miss, although its item is in the
// index: this member was asked for the value, and has not served it. Commands such as add must not trust the index then.
func (f *Fetcher) MayHaveMissed(h attune.KeyHash) bool { return f.unserved.has(h) }

// unservedKeys is the set behind MayHaveMissed.
type unservedKeys struct {
	used     atomic.Bool // spares writes the mutex while the set is empty
	mu       sync.Mutex  // guards the rest
	new, old map[attune.KeyHash]bool
	added    time.Time
}

// add adds a key. If the set is full, it drops the older half.
func (u *unservedKeys) add(h attune.KeyHash) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.new == nil || len(u.new) == maxUnserved/2 {
		u.new, u.old = make(map[attune.KeyHash]bool), u.new
	}
	u.new[h] = true
	u.added = time.Now()
	u.used.Store(true)
}

func (u *unservedKeys) remove(h attune.KeyHash) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.new, h)
	delete(u.old, h)
}

func (u *unservedKeys) has(h attune.KeyHash) bool {
	if !u.used.Load() {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.added) > unservedFor {
		u.new, u.old = nil, nil
		u.used.Store(false)
	}
	return u.new[h] || u.old[h]
}
