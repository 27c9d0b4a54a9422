package gossip

import (
	"context"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

// flushPrefix executes the flush of a prefix.
func (e *Engine) flushPrefix(prefix []byte) error {
	c, err := e.replica.PrefixRule(prefix)
	if err != nil {
		return err
	}
	if e.alone() {
		e.replica.FlushPrefixNow(&c, func() attune.Version { return e.clock.next(e.Now(), 0) })
		return nil
	}
	if err := e.cluster.Cluster().MayFlushPrefix(); err != nil {
		return err
	}
	if err := e.core.flushPrefix(&c); err != errBound {
		return err
	}
	if err := e.core.renew(); err != nil {
		return err
	}
	return e.core.flushPrefix(&c)
}

// flushPrefix commits a change of [replica.Replica.PrefixRule]. It is newer than all items here,
// of whatever clock.
func (k *core) flushPrefix(c *attune.Change) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.mono()
	v := k.clock.stamp(now, max(k.newest, k.replica.Floor(), k.replica.Collected()))
	if k.beyond(v) {
		return errBound
	}
	c.Stamp(v)
	_, err := k.publish(c, now)
	return err
}

// prefixDeps is what the owner needs at the eventual level besides [owners.needsOf]. The mark of a
// key does not show that its prefix was flushed, and an incr of the old value would undo the flush.
func (h *owners) prefixDeps(to uint64, ops []attune.Op) []dependency {
	for i := range ops {
		if h.k.replica.PrefixFloor(ops[i].Key.Text) != 0 {
			return h.k.unacknowledged(to)
		}
	}
	return nil
}

// purge removes the items of flushed prefixes until Close. Every member does so, as the key of
// an entry may be in the backend of only one.
func (e *Engine) purge() {
	p := replica.Purge{
		Replica: e.replica, Now: e.Now,
		Remove: func(_ context.Context, removals []attune.Change) {
			for i := range removals {
				e.remove(&removals[i], e.Now())
			}
		},
		Active: func() bool { return e.Health() == nil },
		MayEvict: func() bool {
			if e.alone() {
				return true
			}
			live := *e.owners.live.Load() // one member suffices
			return len(live) > 0 && live[0] == e.core.id && e.complete() && e.backfiller.Status().From == ""
		},
	}
	log := e.o.Log
	if log == nil {
		log = zap.NewNop()
	}
	p.Run(e.ctx, log)
}
