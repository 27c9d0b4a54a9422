package policy

import (
	"sync"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// protectedHashBytes is the approximate memory of an element of protection.hashes.
const protectedHashBytes = 24

// protection exempts the live items with some keys from eviction.
type protection struct {
	selects func(key []byte) bool

	mu sync.Mutex // guards the elements of hashes; it is taken under the lock of a segment
	// hashes has one half of the hash of each selected key, for entries whose text is not at hand. It is nil if all texts
	// are. A collision only spares another item.
	hashes map[uint64]struct{}
}

// Protect exempts the live items whose keys selects accepts from eviction, until Unprotect. If only such items are left, the
// replica exceeds its limit. selects is called with locks held.
//
// list is nil if the index has the texts of all keys. Otherwise it must pass all keys to its argument, and the protection
// is complete only if Protect returns nil. An error is that of list.
func (p *Policy) Protect(selects func(key []byte) bool, list func(each func(attune.Key)) error) (err error) {
	next := &protection{selects: selects}
	if list != nil {
		next.hashes = make(map[uint64]struct{})
	}
	p.protection.Store(next)
	if list != nil {
		err = list(p.NoteKey)
	}
	p.victims.Lock()
	defer p.victims.Unlock()
	p.victims.live = p.victims.live[:0] // they were selected without the protection
	return err
}

// Unprotect ends the protection, if there is one.
func (p *Policy) Unprotect() { p.protection.Store(nil) }

// NoteKey passes the key of an item that is being stored. Its text may be nil.
func (p *Policy) NoteKey(key attune.Key) {
	if of := p.protection.Load(); of != nil {
		of.note(key)
	}
}

func (of *protection) note(key attune.Key) {
	if of.hashes == nil || key.Text == nil || !of.selects(key.Text) {
		return
	}
	of.mu.Lock()
	defer of.mu.Unlock()
	of.hashes[key.Hash[0]] = struct{}{}
}

// ProtectionBytes returns the memory that the protection takes. It grows with each new key, so the caller of Protect
// must bound it.
func (p *Policy) ProtectionBytes() int64 {
	of := p.protection.Load()
	if of == nil {
		return 0
	}
	of.mu.Lock()
	defer of.mu.Unlock()
	return int64(len(of.hashes)) * protectedHashBytes
}

// protects reports whether e is exempt from eviction at the time now. The caller holds the lock of its segment.
func (p *Policy) protects(e *index.Entry, now uint64) bool {
	of := p.protection.Load()
	if of == nil || p.index.IsDead(e, now) {
		return false
	}
	if text := p.key(e); text != nil {
		return of.selects(text)
	}
	of.mu.Lock()
	defer of.mu.Unlock()
	_, selected := of.hashes[e.Hash()[0]]
	return selected
}
