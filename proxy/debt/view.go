package debt

import (
	"cmp"
	"iter"

	"github.com/attunekv/attune/internal/access/namespace"
)

// View has the debts that may concern the keys of one user.
type View struct {
	all  *debts
	user string // as the controllers know it
	own  string // the user of the proxy, which stands for the logins without one
}

// includes reports whether a login may have the same keys as v.user. Only two applications surely have not: any other login may get its
// namespace from the controllers' port.
func (v View) includes(as Login) bool {
	other := cmp.Or(as.User, v.own)
	if other == v.user {
		return true
	}
	a, b := namespace.OfUser(v.user), namespace.OfUser(other)
	return a.Overlaps(b)
}

// find adds the debts for a key to found.
func (v View) find(key []byte, found Due) {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	for as, keys := range v.all.byLogin {
		owed, known := keys[string(key)]
		if known && v.includes(as) {
			found[as] = append(found[as], owed.of(string(key)))
		}
	}
}

// Has reports whether there is a debt for a key.
func (v View) Has(key []byte) bool {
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

// Due returns the debts for some keys. It returns each debt once, however often its key is named.
func (v View) Due(keys iter.Seq[[]byte]) Due {
	found, seen := make(Due), make(map[string]bool)
	for key := range keys {
		if !seen[string(key)] && v.Has(key) {
			seen[string(key)] = true
			v.find(key, found)
		}
	}
	return found
}
