package replica

import (
	"time"

	"github.com/attunekv/attune"
)

// Apply applies a stamped change if its Prior still holds and its version is newer than the key's; applied reports
// whether it did. Applying a change again does nothing, and an older version never replaces a newer one.
//
// Apply decides nothing and waits for nothing. A [kvadapter.Memory] has the bytes when Apply returns, or err says
// why it rejected them; then the entry names bytes that do not exist, and the engine evicts that version. For any
// other backend the bytes are queued.
func (r *Replica) Apply(c *attune.Change) (applied bool, err error) {
	return r.ApplyAt(c, time.Since(r.start))
}

// ApplyAt is Apply for a caller that has read the clock. at is as for [Replica.Merge].
func (r *Replica) ApplyAt(c *attune.Change, at time.Duration) (applied bool, err error) {
	s := r.segment(c.Key.Hash)
	s.mu.Lock()
	defer r.unlockAndCompact(s, s.bytesWith(c))
	e, i := s.find(c.Key.Hash)
	guarded := c
	if r.HasPrefixes() {
		under, ok := r.rules.guard(s, c, e)
		if !ok {
			return false, nil
		}
		guarded = &under
	}
	if !holds(guarded, e, attune.Version(r.floor.Load())) || (e == nil && r.superseded(c)) {
		return false, nil
	}
	if isRule(&c.Item) {
		r.setRule(s, c)
		return true, nil
	}
	if r.watchers.active() {
		r.notifyChange(s, c, e)
	}
	if c.Item.Deleted {
		if e != nil {
			r.drop(s, c, e, i)
		}
		if r.memory == nil && c.Key.Text != nil {
			r.put(c)
		}
		return true, nil
	}

	moves := r.carries(&c.Item)
	now := r.after(at)
	keyLen := len(c.Key.Text)
	var kept uint64
	var footprint int64 // of the item before the change
	if e != nil {
		footprint = r.footprint(e)
		s.beforeChange(i)
		r.countExpiring(e, -1)
	}
	switch {
	case e == nil:
		e = s.insert(c.Key.Hash)
		r.items.Add(1)
		r.account(s)
	case moves:
		if r.dead(e, now) {
			s.expire(e)
		}
		r.countBytes(s, e, -1)
		e.meta &^= metaFetched
	default:
		r.countBytes(s, e, -1)
		keyLen = e.keyLen()
		kept = e.keptUntil()
		if s.storedOf(e) != c.Item.Stored { // the change keeps bytes that this replica has never had
			r.release(e)
		}
	}
	r.set(s, e, &c.Item, keyLen)
	r.noteWrite(s, e, footprint, now)
	r.countExpiring(e, 1)
	r.countBytes(s, e, 1)
	if !moves {
		if e.keptUntil() > kept {
			r.renewer.renew(c.Key)
		}
		return true, nil
	}
	s.stored++
	if r.memory == nil {
		r.keepKey(e, c.Key)
		r.put(c)
		return true, nil
	}
	return true, r.store(s, e, c.Key, c.Item.Value)
}

// holds reports whether c may be applied over e, which may be nil. A flushed entry counts as absent, except to a
// change that removes exactly its version.
func holds(c *attune.Change, e *entry, floor attune.Version) bool {
	if c.Item.Version <= floor {
		return false
	}
	if e == nil {
		return c.Prior == 0 || c.Prior == attune.AnyVersion
	}
	if c.Item.Version <= e.version {
		return false
	}
	switch c.Prior {
	case attune.AnyVersion:
		return true
	case e.version:
		return c.Item.Deleted || e.version > floor
	default:
		return c.Prior == 0 && e.version <= floor
	}
}

// drop removes an entry, and its bytes.
func (r *Replica) drop(s *segment, c *attune.Change, e *entry, i uint32) {
	if e.rule() {
		r.discard(s, e, i)
		return
	}
	// Only the changes of eviction and expiry lack the key's text.
	now := r.now()
	dead := r.dead(e, now) || r.rules.hides(s, e, c.Key.Text)
	s.countRemoval(e, dead, c.Key.Text == nil)
	r.noteRemoval(s, e, !dead && c.Key.Text == nil, now)
	if r.memory == nil && c.Key.Text == nil { // else the caller queues the deletion
		r.cleaner.discard(s, e)
	}
	r.remove(s, i)
}

// dead reports whether e is expired or flushed, for statistics and for eviction.
func (r *Replica) dead(e *entry, now uint64) bool {
	return r.expired(e, now) || uint64(e.version) <= r.floor.Load()
}

// Flush invalidates all items up to version floor. Their entries stay until [Replica.Dead] or a
// write finds them. The floor never decreases.
func (r *Replica) Flush(floor attune.Version) {
	raise(&r.floor, uint64(floor))
	r.rules.flush(floor)
	r.notify(Event{Verb: VerbFlush, Version: floor})
}

// FlushNow flushes all items. It calls next, with all segments locked, to get the floor, which must be newer than
// all applied changes. So no touch lifts a flushed item above the floor, and no later write is flushed.
func (r *Replica) FlushNow(next func() attune.Version) {
	r.lockAll()
	defer r.unlockAll()
	r.Flush(next())
}
