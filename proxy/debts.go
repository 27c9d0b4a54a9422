package proxy

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// If a write fails that was to discard the value of its key, the port owes the removal of that value. This file has these debts in memory,
// ledger.go keeps them on disk, owe.go connects them with the commands of clients, and payment.go pays them. See docs/design/proxy.md.

const (
	// debtShare is the divisor of [Options.Memory] that gives the memory for the debts of all ports.
	debtShare = 4
	// debtBytes is the memory of a debt, apart from its key.
	debtBytes = 128
)

// debt is the removal of a key's value, if that is old enough.
type debt struct {
	key string
	terms
}

// terms are what is stored for the key of a debt.
type terms struct {
	cutoffs
	// isEvictable is set once a controller has said that the keyspace of the key evicts.
	isEvictable bool
}

func (d debt) size() int64 { return int64(len(d.key)) + debtBytes }

// mayLeaveValue reports whether the old value may stay for good, as its keyspace may have eviction=none.
func (d debt) mayLeaveValue() bool { return d.lastingBefore.IsZero() && !d.isEvictable }

// cutoffs are the times before which a value must have been written to be removed.
type cutoffs struct {
	before time.Time
	// lastingBefore takes its place in a keyspace with eviction=none. It is not later, and is zero if any value stays there.
	lastingBefore time.Time
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// debts has those of a port, by the login that has the right to pay them and gives them their namespace.
type debts struct {
	count atomic.Int64
	added chan struct{} // wakes port.payAll

	mu      sync.Mutex
	room    int64                      // in bytes
	byLogin map[login]map[string]terms // its logins are those of the text dialect
}

func newDebts(room int64) *debts {
	return &debts{added: make(chan struct{}, 1), room: room, byLogin: make(map[login]map[string]terms)}
}

// add records a debt, or extends the one for its key. It returns false if there is no room.
func (all *debts) add(as login, d debt) bool {
	as.binary = false
	all.mu.Lock()
	defer all.mu.Unlock()
	earlier, known := all.byLogin[as][d.key]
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
	d.cutoffs = cutoffs{later(earlier.before, d.before), later(earlier.lastingBefore, d.lastingBefore)}
	d.isEvictable = earlier.isEvictable
	all.byLogin[as][d.key] = d.terms
	sleep.Wake(all.added)
	return true
}

// noteEvictable sets isEvictable in the debt for a key, if there still is one.
func (all *debts) noteEvictable(as login, key string) {
	as.binary = false
	all.mu.Lock()
	defer all.mu.Unlock()
	owed, known := all.byLogin[as][key]
	if known {
		owed.isEvictable = true
		all.byLogin[as][key] = owed
	}
}

// end forgets the debt for a key if d covers it, and reports whether there was such a debt.
func (all *debts) end(as login, d debt) bool {
	as.binary = false
	all.mu.Lock()
	defer all.mu.Unlock()
	keys := all.byLogin[as]
	owed, known := keys[d.key]
	if !known || owed.before.After(d.before) || owed.lastingBefore.After(d.lastingBefore) {
		return false
	}
	delete(keys, d.key)
	if len(keys) == 0 {
		delete(all.byLogin, as)
	}
	all.room += d.size()
	all.count.Add(-1)
	return true
}

// drop forgets all debts of a login, and returns their number.
func (all *debts) drop(as login) int {
	all.mu.Lock()
	defer all.mu.Unlock()
	keys := all.byLogin[as]
	for key := range keys {
		all.room += debt{key: key}.size()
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
		if as.user == user {
			count += len(keys)
		}
	}
	return count
}

// of returns these debts.
func (all *debts) of(user string) (found []debt) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for as, keys := range all.byLogin {
		if as.user != user {
			continue
		}
		for key, owed := range keys {
			found = append(found, debt{key, owed})
		}
	}
	return found
}

// some returns up to limit debts of each login, chosen at random.
func (all *debts) some(limit int) map[login][]debt {
	all.mu.Lock()
	defer all.mu.Unlock()
	found := make(map[login][]debt)
	for as, keys := range all.byLogin {
		for key, owed := range keys {
			if len(found[as]) == limit {
				break
			}
			found[as] = append(found[as], debt{key, owed})
		}
	}
	return found
}

// debtView has the debts that may concern the keys of one user.
type debtView struct {
	all  *debts
	user string // as the controllers know it
	own  string // the user of the proxy, which stands for the logins without one
}

// includes reports whether a login may have the same keys as v.user. Only two applications surely have not: any other login may get its
// namespace from the controllers' port.
func (v debtView) includes(as login) bool {
	other := cmp.Or(as.user, v.own)
	if other == v.user {
		return true
	}
	a, b := namespace.OfUser(v.user), namespace.OfUser(other)
	return a.Overlaps(b)
}

// find adds the debts for a key to found.
func (v debtView) find(key []byte, found map[login][]debt) {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	for as, keys := range v.all.byLogin {
		owed, known := keys[string(key)]
		if known && v.includes(as) {
			found[as] = append(found[as], debt{string(key), owed})
		}
	}
}

// has reports whether there is a debt for a key.
func (v debtView) has(key []byte) bool {
	if v.all.count.Load() == 0 {
		return false
	}
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	for as, keys := range v.all.byLogin {
		if _, known := keys[string(key)]; known && v.includes(as) {
			return true
		}
	}
	return false
}
