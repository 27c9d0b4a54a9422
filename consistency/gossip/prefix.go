package gossip

import (
	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

// flushPrefix executes the flush of a prefix.
func (e *Engine) flushPrefix(prefix []byte) error {
	c, err := e.replica.Index.PrefixRule(prefix)
	if err != nil {
		return err
	}
	if e.alone() {
		e.replica.FlushPrefixNow(&c, func() attune.Version { return e.clock.Next(e.Now(), 0) })
		return nil
	}
	return e.withinBound(func() error { return e.core.FlushPrefix(&c) })
}

// purge removes the items of flushed prefixes until Close. Every member does so, as the key of
// an entry may be in the backend of only one.
func (e *Engine) purge() {
	p := replica.Purge{
		Replica: e.replica, Now: e.Now,
		Remove: e.removeAll,
		Active: func() bool { return e.Health() == nil },
	}
	log := e.o.Log
	if log == nil {
		log = zap.NewNop()
	}
	p.Run(e.ctx, log)
}
