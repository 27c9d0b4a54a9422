package debt

import (
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// terms are what is stored for the key of a debt.
type terms struct {
	Cutoffs
	isEvictable bool
}

func (t terms) of(key string) Debt { return Debt{key, t.Cutoffs, t.isEvictable} }

// debts has those of a port that are in memory, by the login that has the right to pay them and gives them their namespace.
type debts struct {
	count atomic.Int64
	added chan struct{} // wakes Book.PayAll

	mu      sync.Mutex
	room    int64 // in bytes
	byLogin map[Login]map[string]terms
}

func newDebts(room int64) *debts {
	return &debts{added: make(chan struct{}, 1), room: room, byLogin: make(map[Login]map[string]terms)}
}

// add records a debt, or extends the one for its key. It returns false if there is no room.
func (all *debts) add(as Login, d Debt) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	earlier, known := all.byLogin[as][d.Key]
	if !known && all.room < d.size() {
		return false
	}
	if !known {
		all.room -= d.size()
		all.count.Add(1)
	}
	if all.byLogin[as] == nil {
		all.byLogin[as] = make(map[string]terms)
	}
	extended := Cutoffs{later(earlier.Before, d.Before), later(earlier.LastingBefore, d.LastingBefore)}
	all.byLogin[as][d.Key] = terms{extended, earlier.isEvictable}
	sleep.Wake(all.added)
	return true
}

// noteEvictable sets isEvictable in the debt for a key, if there still is one.
func (all *debts) noteEvictable(as Login, key string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	owed, known := all.byLogin[as][key]
	if known {
		owed.isEvictable = true
		all.byLogin[as][key] = owed
	}
}

// end forgets the debt for a key if d covers it, and reports whether there was such a debt.
func (all *debts) end(as Login, d Debt) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	keys := all.byLogin[as]
	owed, known := keys[d.Key]
	if !known || owed.Before.After(d.Before) || owed.LastingBefore.After(d.LastingBefore) {
		return false
	}
	delete(keys, d.Key)
	if len(keys) == 0 {
		delete(all.byLogin, as)
	}
	all.room += d.size()
	all.count.Add(-1)
	return true
}

// drop forgets all debts of a login, and returns their number.
func (all *debts) drop(as Login) int {
	all.mu.Lock()
	defer all.mu.Unlock()
	keys := all.byLogin[as]
	for key := range keys {
		all.room += Debt{Key: key}.size()
	}
	delete(all.byLogin, as)
	all.count.Add(-int64(len(keys)))
	return len(keys)
}

// countOf returns the number of a user's debts, under any password.
func (all *debts) countOf(user string) (count int) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for as, keys := range all.byLogin {
		if as.User == user {
			count += len(keys)
		}
	}
	return count
}

// of returns these debts.
func (all *debts) of(user string) (found []Debt) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for as, keys := range all.byLogin {
		if as.User != user {
			continue
		}
		for key, owed := range keys {
			found = append(found, owed.of(key))
		}
	}
	return found
}

// some returns up to limit debts of each login, chosen at random.
func (all *debts) some(limit int) Due {
	all.mu.Lock()
	defer all.mu.Unlock()
	found := make(Due)
	for as, keys := range all.byLogin {
		for key, owed := range keys {
			if len(found[as]) == limit {
				break
			}
			found[as] = append(found[as], owed.of(key))
		}
	}
	return found
}
