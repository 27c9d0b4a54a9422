package replica

import (
	"iter"
	"math/bits"
	"time"

	"github.com/attunekv/attune"
)

// Mark encodes a key's replicated state in one word: the version of its entry, and in the highest
// bit, which versions do not reach before 2089, whether exactly that version was evicted. Zero is
// no entry. Of two marks of a key the one that is Newer wins on every replica.
type Mark uint64

const markEvicted Mark = 1 << 63

// MarkOf is the mark of an entry.
func MarkOf(v attune.Version, evicted bool) Mark {
	if evicted {
		return Mark(v) | markEvicted
	}
	return Mark(v)
}

// Version is the version of the entry, or of the evicted item.
func (m Mark) Version() attune.Version { return attune.Version(m &^ markEvicted) }

// Evicted reports whether m is the mark of a version that was evicted.
func (m Mark) Evicted() bool { return m&markEvicted != 0 }

// Newer reports whether m wins over o: by version, and at equal versions an eviction wins.
func (m Mark) Newer(o Mark) bool {
	return bits.RotateLeft64(uint64(m), 1) > bits.RotateLeft64(uint64(o), 1)
}

// mark returns the mark of e, or zero if e is nil or flushed.
func (e *entry) mark(floor attune.Version) Mark {
	if e == nil || e.version <= floor {
		return 0
	}
	return MarkOf(e.version, e.isTombstone() && e.flagsOrOrigin == evicted)
}

// key64 identifies a key between peers: the byte that picks its segment here, and 7 bytes of the
// word that picks the slot.
func key64(h attune.KeyHash) uint64 { return h[0]&(0xff<<56) | h[1]&(1<<56-1) }

// evicts reports whether c is the eviction of exactly one version. An eviction is not a write: it removes the item
// only where that version is the newest.
func evicts(c *attune.Change) bool { return c.Item.Deleted && c.Item.Version == c.Prior }

// Merge is Apply for an engine whose replicas see changes in different orders, and needs
// [Options.Tombstones]. Of two changes of a key the one with the newer mark wins; replicas converge
// once they have all changes, even with duplicates. A removed item leaves a tombstone with the
// version of its removal; c.Item.Deleted with c.Item.Version == c.Prior is the eviction of that
// version, and leaves a tombstone. Nothing that a flush or the horizon of
// [Replica.SetCollected] deleted comes back.
//
// guard is set for changes decided on this replica. Then c.Prior must also hold, as for Apply: a tombstone counts
// as no item, an expired item counts with its version, and an eviction applies only to a live version. A change
// that keeps bytes which were freed meanwhile is refused too: by now, it would be decided differently. For changes
// from peers guard is false, and Prior only indicates whether the change is an eviction.
//
// at is the time since [Options.Start], for recency and statistics, so that a caller with many
// changes reads the clock once.
//
// was and is are the entry's mark before and after, equal if nothing was applied; a flushed entry
// has none.
//
// An item without a Value whose bytes are not here either (see [Held.Change]) is still accepted: reading it returns
// [ErrGone], and [Replica.Restore] adds the bytes. The handling of bytes, err and AwaitStored are the same as with
// Apply.
func (r *Replica) Merge(c *attune.Change, guard bool, at time.Duration) (was, is Mark, applied bool, err error) {
	s := r.segment(c.Key.Hash)
	s.mu.Lock()
	defer r.unlockAndCompact(s, s.bytesWith(c))
	return r.merge(s, c, guard, r.after(at))
}

// MergeAll merges changes of other replicas atomically: no reader sees some of them and not
// others. out is called with each change and the results of its Merge, and must not retain c. Both cs and out run while
// the gate is closed: they must call no method of r that needs an entry.
//
// An eviction of a version up to horizon leaves no tombstone, as the other replicas have collected theirs. A replica that
// has missed the eviction of all its items would otherwise need its memory twice.
func (r *Replica) MergeAll(cs iter.Seq[attune.Change], horizon attune.Version, out func(c *attune.Change, was, is Mark, applied bool, err error)) {
	defer r.compact() // the caller holds a lock, so the rest is left to Free
	now := r.now()
	g := r.closeGate()
	defer r.openGate(g)
	var c attune.Change // one variable, as it escapes to the heap
	for c = range cs {
		s := r.segment(c.Key.Hash)
		was, is, applied, err := r.merge(s, &c, false, now)
		if applied && !c.Item.Deleted && !r.carries(&c.Item) {
			r.withoutValues.Add(1) // there may be too many to fetch them key by key
		}
		if applied && is.Evicted() && is.Version() <= horizon {
			_, i := s.find(c.Key.Hash)
			r.remove(s, i)
			is = 0
		}
		out(&c, was, is, applied, err)
	}
}

func (r *Replica) merge(s *segment, c *attune.Change, guard bool, now uint64) (was, is Mark, applied bool, err error) {
	e, i := s.find(c.Key.Hash)
	was = e.mark(r.Floor())
	is = MarkOf(c.Item.Version, evicts(c))
	guarded, ruled := c, r.HasPrefixes()
	if ruled && guard {
		under, ok := r.rules.guard(s, c, e)
		if !ok {
			return was, was, false, nil
		}
		guarded = &under
	}
	if !r.wins(guarded, is, e, was, guard) || (e == nil && r.superseded(c)) {
		hasValue := was != 0 && c.Item.Value != nil && r.memory != nil
		if hasValue && r.names(s, c.Key, c.Item.Stored, c.Item.Size) && r.awaited.take(c.Key.Hash) {
			// A touch of this value arrived earlier and has won, but the entry still lacks the bytes.
			_, err = r.restoreLocked(s, &content{c.Key, c.Item.Stored, c.Item.Size, c.Item.Value}, nil)
		}
		return was, was, false, err
	}
	switch {
	case isRule(&c.Item):
		r.setRule(s, c)
		return was, is, true, nil
	case !ruled:
	case e != nil && e.rule():
		r.rules.drop(e.hash)
	default:
		r.rules.arrived(c)
	}
	if r.watchers.active() {
		r.notifyChange(s, c, e)
	}

	carries := !c.Item.Deleted && r.carries(&c.Item)
	had := e != nil && !e.bare() // the old entry had bytes
	keeps := had && !c.Item.Deleted && !carries && s.storedOf(e) == c.Item.Stored && e.size() == c.Item.Size
	keyLen := len(c.Key.Text)
	added, bare := e == nil, false
	var kept uint64
	var footprint int64 // of the item before the change
	switch {
	case added:
		e = s.insert(c.Key.Hash)
		r.account(s)
	default:
		s.beforeChange(i)
		bare = e.bare()
		r.countSize(s, e, -1)
		if had && !keeps {
			s.countRemoval(e, r.dead(e, now) || (ruled && r.rules.hides(s, e, c.Key.Text)), is.Evicted())
		}
		if had {
			footprint = r.footprint(e)
		}
		if had && c.Item.Deleted {
			r.noteRemoval(s, e, is.Evicted() && !r.dead(e, now), now)
		}
		if c.Key.Text == nil {
			keyLen = e.keyLen()
		}
		kept = e.keptUntil()
		if had && !keeps && r.memory == nil && !r.goesToBackend(c) {
			r.cleaner.discard(s, e)
		}
	}

	if c.Item.Deleted {
		s.setTombstone(e, is)
		r.account(s)
	} else {
		if !keeps {
			e.meta &^= metaFetched
		}
		r.set(s, e, &c.Item, keyLen)
		r.noteWrite(s, e, footprint, now)
	}
	if keeps && e.keptUntil() > kept {
		r.renewer.renew(r.withText(c.Key, e))
	}
	r.countSize(s, e, 1)
	switch is := e.bare(); {
	case added:
		r.number(is).Add(1)
	case is != bare: // an overwrite avoids these contended counters
		r.number(bare).Add(-1)
		r.number(is).Add(1)
	}

	switch {
	case carries:
		s.stored++
		if r.memory == nil {
			r.keepKey(e, c.Key)
			r.put(c)
			break
		}
		err = r.store(s, e, c.Key, c.Item.Value)
	case r.memory == nil:
		if !keeps {
			r.release(e)
		}
		if had && r.goesToBackend(c) { // the delete of an absent key has no record to remove
			r.put(c)
			break
		}
		if !c.Item.Deleted && !keeps {
			r.noteWithoutValue(e, c.Key)
		}
	case !keeps:
		r.release(e)
		if !c.Item.Deleted {
			r.noteWithoutValue(e, c.Key)
		}
	}
	return was, is, true, err
}

// wins reports whether c, whose mark is to, may be merged over e, whose mark is was. was is 0 if e counts as
// absent.
func (r *Replica) wins(c *attune.Change, to Mark, e *entry, was Mark, guard bool) bool {
	v, horizon := c.Item.Version, attune.Version(r.collected.Load())
	switch {
	case v <= r.Floor():
		return false
	case v <= horizon && (was == 0 || e.collectable(horizon)):
		return false // whether or not the entry was dropped already
	case was == 0:
		return !guard || c.Prior == 0 || c.Prior == attune.AnyVersion
	case !to.Newer(was):
		return false
	case !guard:
		return true
	}
	switch c.Prior {
	case attune.AnyVersion:
		return true
	case 0:
		return e.isTombstone()
	case e.version:
		keepsFreedBytes := e.bare() && !c.Item.Deleted && !r.carries(&c.Item)
		return !e.isTombstone() && !keepsFreedBytes
	default:
		return false
	}
}

// Held is an entry in the form in which it is sent to a peer.
type Held struct {
	Key  attune.Key  // without a Text unless the backend has and returns it
	Item attune.Item // Deleted for a tombstone; without a Value if unavailable
	Mark Mark
}

// Change returns the change that replicates the entry to a peer.
func (h Held) Change() attune.Change {
	c := attune.Change{Key: h.Key, Item: h.Item, Prior: attune.AnyVersion}
	if h.Mark.Evicted() {
		c.Prior = h.Item.Version
	}
	return c
}

// Fetch calls fn for each entry whose hash matches key: nearly always one, or none. Text and Value
// come with it only from a [kvadapter.Memory]. They are put in buf, growing it if they must, and
// valid until fn returns; a Value of [kvadapter.Large] or more is shared and must not be modified.
// fn must not call r. Fetch returns buf, for the next call.
//
// key is a short form of a hash h: the highest byte of h[0], followed by the lower seven bytes of h[1].
func (r *Replica) Fetch(key uint64, buf []byte, fn func(h Held)) []byte {
	s := &r.segs[key>>56]
	s.mu.Lock()
	defer s.mu.Unlock()
	floor := r.Floor()
	for i := range s.candidates(key) {
		e := s.at(i)
		m := e.mark(floor)
		if m == 0 || key64(e.hash) != key {
			continue
		}
		held := Held{Key: attune.Key{Hash: e.hash}, Mark: m}
		if e.isTombstone() {
			held.Item = attune.Item{Deleted: true, Version: e.version}
			fn(held)
			continue
		}
		held.Item = s.full(e)
		held.Item.Fetched, held.Item.Accessed = false, 0
		held.Key.Text, held.Item.Value = r.copyOut(e, &buf)
		fn(held)
	}
	return buf
}
