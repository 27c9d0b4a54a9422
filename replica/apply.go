package replica

import (
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// Apply applies a stamped change if its Prior still holds and its version is newer than the key's; applied reports
// whether it did. Applying a change again does nothing, and an older version never replaces a newer one.
//
// Apply decides nothing and waits for nothing. A [kvadapter.Memory] has the bytes when Apply returns, or err says
// why it rejected them; then the entry names bytes that do not exist, and the engine evicts that version. For any
// other backend the bytes are queued.
func (r *Replica) Apply(c *attune.Change) (applied bool, err error) {
	return r.ApplyAt(c, r.Index.Elapsed())
}

// ApplyAt is Apply for a caller that has read the clock. at is as for [Replica.Merge].
func (r *Replica) ApplyAt(c *attune.Change, at time.Duration) (applied bool, err error) {
	s := r.Index.Segment(c.Key.Hash)
	s.Lock()
	defer r.unlockAndCompact(s, bytesWith(s, c))
	e, i := s.Find(c.Key.Hash)
	guarded := c
	if r.Index.HasPrefixes() {
		under, ok := r.Index.Rules.Guard(s, c, e)
		if !ok {
			return false, nil
		}
		guarded = &under
	}
	if !holds(guarded, e, r.Index.Floor()) || (e == nil && r.superseded(c)) {
		return false, nil
	}
	if index.IsRule(&c.Item) {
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
	now := r.Index.After(at)
	keyLen := len(c.Key.Text)
	var kept uint64
	var footprint int64 // of the item before the change
	var edit index.Edit
	if e != nil {
		footprint = r.footprint(e)
		edit = r.Index.Change(s, e, i)
	}
	switch {
	case e == nil:
		e, edit = r.Index.Add(s, c.Key.Hash)
	case moves:
		if r.Index.IsDead(e, now) {
			s.CountExpiry(e)
		}
		e.ClearFetched()
	default:
		keyLen = e.KeyLen()
		kept = keptUntil(e)
		if s.StoredOf(e) != c.Item.Stored { // the change keeps bytes that this replica has never had
			r.release(e)
		}
	}
	r.Index.Set(s, e, &c.Item, keyLen)
	r.noteWrite(s, e, footprint, now)
	r.Index.Commit(s, e, edit)
	if !moves {
		if keptUntil(e) > kept {
			r.renewer.renew(c.Key)
		}
		return true, nil
	}
	s.Stored++
	if r.memory == nil {
		r.keepKey(e, c.Key)
		r.put(c)
		return true, nil
	}
	return true, r.store(s, e, c.Key, c.Item.Value)
}

// holds reports whether c may be applied over e, which may be nil. A flushed entry counts as absent, except to a
// change that removes exactly its version.
func holds(c *attune.Change, e *index.Entry, floor attune.Version) bool {
	if c.Item.Version <= floor {
		return false
	}
	if e == nil {
		return c.Prior == 0 || c.Prior == attune.AnyVersion
	}
	if c.Item.Version <= e.Version() {
		return false
	}
	switch c.Prior {
	case attune.AnyVersion:
		return true
	case e.Version():
		return c.Item.Deleted || e.Version() > floor
	default:
		return c.Prior == 0 && e.Version() <= floor
	}
}

// drop removes an entry, and its bytes.
func (r *Replica) drop(s *index.Segment, c *attune.Change, e *index.Entry, i uint32) {
	if e.IsRule() {
		r.discard(s, e, i)
		return
	}
	// Only the changes of eviction and expiry lack the key's text.
	now := r.Index.Now()
	dead := r.Index.IsDead(e, now) || r.Index.Rules.Hides(s, e, c.Key.Text)
	s.CountRemoval(e, dead, c.Key.Text == nil)
	r.noteRemoval(s, e, !dead && c.Key.Text == nil, now)
	if r.memory == nil && c.Key.Text == nil { // else the caller queues the deletion
		r.cleaner.discard(s, e)
	}
	r.remove(s, i)
}

// Flush invalidates all items up to version floor. Their entries stay until [Replica.Dead] or a
// write finds them. The floor never decreases.
func (r *Replica) Flush(floor attune.Version) {
	r.Index.Flush(floor)
	r.notify(Event{Verb: VerbFlush, Version: floor})
}

// FlushNow flushes all items. It calls next, with all segments locked, to get the floor, which must be newer than
// all applied changes. So no touch lifts a flushed item above the floor, and no later write is flushed.
func (r *Replica) FlushNow(next func() attune.Version) {
	r.Index.LockAll()
	defer r.Index.UnlockAll()
	r.Flush(next())
}

// FlushPrefixNow stamps and applies a change of PrefixRule under all locks, as [Replica.FlushNow]
// does.
func (r *Replica) FlushPrefixNow(c *attune.Change, next func() attune.Version) {
	r.Index.LockAll()
	defer r.Index.UnlockAll()
	c.Stamp(next())
	r.setRule(r.Index.Segment(c.Key.Hash), c)
}

// setRule makes the rule of a flushed prefix take effect.
func (r *Replica) setRule(s *index.Segment, c *attune.Change) {
	r.release(r.Index.SetRule(s, c))
	if r.watchers.active() {
		r.notifyRule(c)
	}
}
