package core

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/state"
)

// Commit assigns a local change its version, which is newer than after, and its sequence number, and applies it. It
// does so atomically, so that a write by a client that has read the change is ordered after the change on every
// member. applied is false if the item has changed since the decision; the op must then be decided again. A change
// that already has a version keeps it. op has made the change, and may be nil if that is blind. The error may be [ErrBound].
func (k *Core) Commit(op *attune.Op, c *attune.Change, d state.Decision, after attune.Version) (applied bool, err error) {
	k.lockWhole()
	defer k.mu.Unlock()
	v, now := c.Item.Version, k.clock.Mono()
	was := k.replica.Index.MarkOf(c.Key.Hash).Version()
	if v == 0 {
		// A floor may be ahead of this clock, and nothing below it ever takes effect.
		newest := max(after, was, k.replica.Index.Floor(), k.replica.Index.Collected(), k.replica.Index.PrefixFloor(c.Key.Text))
		v = k.clock.Stamp(now, newest)
		if k.disk.beyond(v) {
			return false, ErrBound
		}
	} else if v <= k.gc.Promised() {
		return false, nil // the promise rules out versions this old
	}
	c.Stamp(v)
	if len(c.Item.Value) >= state.LargeValue {
		k.expectLarge(len(c.Item.Value))
		defer k.fitMemory() // charges the value before the next one is admitted
	}
	applied, err = k.state.Publish(c, now)
	if applied {
		k.state.Decided(c, was, d)
	}
	if applied && d != state.Blind {
		k.state.Follow(op, now)
	}
	k.reportWindow()
	return applied, err
}

// DeletesAbsent reports whether op has found no item, and leaves a tombstone all the same: an earlier set may not have
// arrived yet. So does an invalidation, as no entry could mark that set as stale. A delete with a condition does not,
// unless it asks for it.
func DeletesAbsent(op *attune.Op, res *attune.Result) bool {
	if op.Verb != attune.Delete || res.Status != attune.NotFound {
		return false
	}
	return !op.Mode.Has(attune.IfCAS) || op.Mode.Has(attune.Vivify)
}

// Wrote reports whether an op with this result has made a change, or may have.
func Wrote(op *attune.Op, res *attune.Result) bool {
	return res.Status.Changed() || DeletesAbsent(op, res)
}

// Evict removes exactly version v of a key, or the current version if v is AnyVersion. The tombstone gets no version
// of its own, so it never wins over a write, and concurrent evictions converge. key may include its text, by which
// members recognize a flushed item.
func (k *Core) Evict(key attune.Key, v attune.Version) bool {
	k.lockWhole()
	defer k.mu.Unlock()
	if v == attune.AnyVersion {
		m := k.replica.Index.MarkOf(key.Hash)
		v = m.Version()
		if m == 0 || m.Evicted() {
			return false
		}
	}
	c := &attune.Change{Key: key, Item: attune.Item{Version: v, Deleted: true}, Prior: v}
	applied, _ := k.state.Publish(c, k.clock.Mono())
	k.reportWindow()
	return applied
}

// FlushAll invalidates all local items, and earlier writes of peers. The only possible error is [ErrBound].
func (k *Core) FlushAll() error {
	k.lockWhole()
	defer k.mu.Unlock()
	now := k.clock.Mono()
	v := k.clock.Stamp(now, k.state.Newest()) // newer than every local item, despite clock skew
	if k.disk.beyond(v) {
		return ErrBound
	}
	k.state.PublishFlush(v, now)
	return nil
}

// FlushPrefix commits a change that [index.Index.PrefixRule] returned. Its version is newer than all local items,
// whichever clock stamped them. The error may be [ErrBound].
func (k *Core) FlushPrefix(c *attune.Change) error {
	k.lockWhole()
	defer k.mu.Unlock()
	now := k.clock.Mono()
	v := k.clock.Stamp(now, max(k.state.Newest(), k.replica.Index.Floor(), k.replica.Index.Collected()))
	if k.disk.beyond(v) {
		return ErrBound
	}
	c.Stamp(v)
	_, err := k.state.Publish(c, now)
	return err
}

// Before returns a version that is older than the current time on every member's clock, as a clock that is skewed by
// more than MaxSkew issues no versions. It is newer than the GC horizon, unless tombstones were collected under
// pressure in the last seconds. After a call they are not: see [collect.Collector.KeepAge].
func (k *Core) Before() attune.Version {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.gc.KeepAge(k.clock.Mono())
	return k.clock.Before(k.state.MaxSkew + k.state.MaxSkew/4)
}

// AdoptVersions advances the clock past all versions received, even those that are more than MaxSkew ahead.
func (k *Core) AdoptVersions() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.clock.Observe(k.state.Newest())
}
