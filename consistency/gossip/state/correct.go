package state

import (
	"bytes"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
)

// Sets and deletes take effect where they arrive, and conditional commands at the owner of their key. So the last
// writer can be the wrong one:
//
//  1. n1 deletes a key, with version 10.
//  2. The owner has not received that. It touches the item, with version 11.
//  3. Version 11 wins on all members, although one memcached has no item after either order of the two commands.
//
// This file corrects such a change afterwards, as if it had come first. A correction is an ordinary update that replaces
// only the wrong version, so later writes still win. See "Corrections" in docs/design/gossip.md.

func isDelete(c *attune.Change) bool { return c.Item.Deleted && !index.Evicts(c) }

func isSet(c *attune.Change) bool { return c.Prior == attune.AnyVersion && !index.IsRule(&c.Item) }

// correct is called for an update of a peer that may have lost against the entry of its key.
func (s *State) correct(c *attune.Change, now time.Duration) {
	deletes := isDelete(c)
	if !deletes && !isSet(c) {
		return
	}
	v := c.Item.Version
	mark, stored := s.Replica.Index.VersionsOf(c.Key.Hash)
	if v >= mark.Version() {
		return
	}
	n := s.notes.get(c.Key.Hash, mark.Version())
	missed := v > max(n.base, s.Replica.Index.Collected())
	if missed {
		n.base = v
		s.notes.put(c.Key.Hash, n)
	}
	switch {
	case deletes && stored != 0 && stored < v:
		s.evictDeleted(c.Key, n.last, v, replica.MissedRemoval, now)
	case !missed:
	case deletes:
		s.repeat(c, now)
	default:
		s.correctSet(c, v < n.born, now)
	}
}

// repeat makes a missed set or delete take effect after the run of its key, unless a newer write has arrived.
func (s *State) repeat(c *attune.Change, now time.Duration) {
	v := c.Item.Version
	mark, stored := s.Replica.Index.VersionsOf(c.Key.Hash)
	n := s.notes.get(c.Key.Hash, mark.Version())
	switch {
	case n.base != v:
	case c.Item.Live(s.Clock.At(now)) && !s.flushed(c):
		s.reissue(*c, n, now)
	case v > n.born && stored != 0: // an item that was created later, such as a new lock, stays
		s.evictDeleted(c.Key, n.last, v, replica.MissedRemoval, now)
	}
}

// flushed reports whether a flush has removed the item of a set.
func (s *State) flushed(c *attune.Change) bool {
	return c.Item.Version <= max(s.Replica.Index.Floor(), s.Replica.Index.PrefixFloor(c.Key.Text))
}

// reissue publishes a set again, just above the run that n describes. It keeps its cas, which a client may have read.
func (s *State) reissue(set attune.Change, n note, now time.Duration) {
	current := s.Replica.Peek(set.Key, false)
	if set.Item.Version < n.outdated {
		// The invalidation was meant for this set, so the set may only replace another stale value.
		if cleared := current.Stored == n.outdated; cleared || !current.Stale {
			return
		}
		set.Item.Stale, set.Item.Leased = true, current.Leased
		set.Item.CAS, set.Item.Expires = current.CAS, current.Expires
	}
	v := s.Clock.Above(n.last)
	if !s.MayIssue(v) {
		if current.Version != 0 {
			s.evict(attune.Key{Hash: set.Key.Hash}, n.last, replica.BelowHorizon, now)
		}
		return
	}
	set.Prior = n.last // if it looked blind, two owners would correct each other for ever
	set.Item.Stored = 0
	set.Stamp(v)
	s.Observe(v, now)
	if applied, _ := s.publish(&set, false, now); !applied { // bytes that do not fit are left to read repair
		return
	}
	n.last, n.born = v, 0
	s.notes.put(set.Key.Hash, n)
}

// evict publishes the eviction of a version, which need not have taken effect here.
func (s *State) evict(key attune.Key, v attune.Version, cause replica.Cause, now time.Duration) {
	s.Replica.ObserveEviction(key.Hash, v, cause)
	_, _ = s.publish(&attune.Change{Key: key, Item: attune.Item{Version: v, Deleted: true}, Prior: v}, false, now)
}

// evictDeleted evicts version v, which has missed a delete. The eviction does not show the
// version of that delete, so a note keeps it for touches that are on their way.
func (s *State) evictDeleted(key attune.Key, v, deleted attune.Version, cause replica.Cause, now time.Duration) {
	s.evict(key, v, cause, now)
	n := s.notes.get(key.Hash, v)
	n.outdated = max(n.outdated, deleted)
	s.notes.put(key.Hash, n)
}

// PreventRevival must be called with each change of a peer before that is merged. If the change keeps a value that was
// deleted here, as a touch does, it publishes the eviction of that change. This needs no note of an owner.
func (s *State) PreventRevival(c *attune.Change, now time.Duration) {
	it := &c.Item
	if it.Deleted || it.Stored == it.Version || index.IsRule(it) {
		return
	}
	mark, stored := s.Replica.Index.VersionsOf(c.Key.Hash)
	if stored != 0 || mark.Version() >= it.Version {
		return
	}
	deleted := mark.Version()
	if mark.Evicted() {
		deleted = s.notes.deleteBefore(c.Key.Hash, mark.Version())
	}
	deleted = max(deleted, s.Replica.Index.Floor())
	switch {
	case it.Version <= deleted:
	case it.Stored < deleted:
		s.evictDeleted(c.Key, it.Version, deleted, replica.MissedRemoval, now)
	case mark == 0 && it.Stored <= s.Replica.Index.Collected(): // its tombstone was collected
		s.evictDeleted(c.Key, it.Version, s.Replica.Index.Collected(), replica.BelowHorizon, now)
	}
}

// missedSet is a set whose correction depends on updates that may still be on their way.
type missedSet struct {
	attune.Change
	repeated bool          // it was issued again, and is kept without its value
	seq      uint64        // the newest local update at its arrival
	arrived  time.Duration // by the monotonic clock
}

// bytes returns the memory of m.
func (m *missedSet) bytes() int { return 256 + len(m.Key.Text) + len(m.Item.Value) }

// missedSets is a queue, in the order of arrival.
type missedSets struct {
	queue []missedSet
	bytes int
}

// longestWait is how long a missed set waits for a peer that is alive, but acknowledges nothing.
const longestWait = 5 * time.Second

// correctSet repeats a missed set, and queues it for [State.FinishCorrections].
//
// If the set is older than the creation of the item, it is repeated only there. A delete may be on its way that lies
// between the two; the item is then right, and may be a lock that has a holder.
func (s *State) correctSet(c *attune.Change, beforeCreation bool, now time.Duration) {
	full := s.missed.bytes >= s.notes.limit
	m := missedSet{Change: *c, repeated: full || !beforeCreation, arrived: now}
	if m.repeated {
		s.repeat(c, now)
		m.Item.Value = nil
	}
	if full {
		return
	}
	m.Key.Text = bytes.Clone(m.Key.Text)
	m.Item.Value = bytes.Clone(m.Item.Value)
	m.seq = s.Written()
	s.missed.queue = append(s.missed.queue, m)
	s.missed.bytes += m.bytes()
}

// Correcting reports whether sets wait for [State.FinishCorrections].
func (s *State) Correcting() bool { return len(s.missed.queue) > 0 }

// FinishCorrections ends the wait of missed sets. All that live peers wrote before they had the local update seq must
// have arrived. A set that was repeated at once is removed if a flush has followed it, which its new version has escaped.
func (s *State) FinishCorrections(seq uint64, now time.Duration) {
	for s.Correcting() {
		m := &s.missed.queue[0]
		if m.seq > seq && now-m.arrived < longestWait {
			return
		}
		if !m.repeated || s.flushed(&m.Change) {
			s.repeat(&m.Change, now)
		}
		s.missed.bytes -= m.bytes()
		*m = missedSet{}
		s.missed.queue = s.missed.queue[1:]
	}
	s.missed.queue = nil
}
