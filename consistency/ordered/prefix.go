package ordered

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

// purgeTimeout is how long a batch of removals may take. The next pass repeats those that failed.
const purgeTimeout = 5 * time.Second

// pendingPrefix is the flush of a prefix that is decided and not applied.
type pendingPrefix struct {
	prefix  []byte
	rule    attune.KeyHash
	version attune.Version
}

// decidePrefix decides the flush of a prefix.
func (c *core) decidePrefix(prefix []byte) attune.Result {
	ch, err := c.replica.PrefixRule(prefix)
	if err == nil && c.mayFlushPrefix != nil {
		err = c.mayFlushPrefix()
	}
	if err != nil {
		return attune.Result{Status: attune.Failed, Err: err}
	}
	b := &c.lead.batch
	ch.Stamp(c.nextVersion(b.now))
	delete(b.at, ch.Key.Hash) // in the record of an earlier flush it would overtake the writes between
	c.addStamped(ch, -1)
	c.lead.prefixes = append(c.lead.prefixes, pendingPrefix{bytes.Clone(prefix), ch.Key.Hash, ch.Item.Version})
	return attune.Result{Status: attune.Flushed}
}

// hasPrefixes reports whether items may be flushed by prefix when everything pending is applied.
func (c *core) hasPrefixes() bool { return len(c.lead.prefixes) > 0 || c.replica.HasPrefixes() }

// prefixFloor is [replica.Replica.PrefixFloor] as it will be when everything pending is applied.
func (c *core) prefixFloor(text []byte) attune.Version {
	for _, p := range slices.Backward(c.lead.prefixes) {
		if bytes.HasPrefix(text, p.prefix) {
			return p.version
		}
	}
	return c.replica.PrefixFloor(text)
}

// forgetPrefixes drops the pending flushes that are applied.
func (c *core) forgetPrefixes() {
	for l := &c.lead; len(l.prefixes) > 0; l.prefixes = l.prefixes[1:] {
		if p := l.prefixes[0]; p.version > max(c.replica.MarkOf(p.rule).Version(), c.replica.Floor()) {
			return
		}
	}
}

// prefixRefused fails a request of this controller with the flush of a prefix if a member would
// ignore it. That member may be the leader, which could not give the reason.
func (c *core) prefixRefused(r *request) bool {
	for i := range r.ops {
		if !r.ops[i].FlushesPrefix() || r.call == nil || c.mayFlushPrefix == nil {
			continue
		}
		if err := c.mayFlushPrefix(); err != nil {
			c.fail(r, err)
			return true
		}
	}
	return false
}

// purge has the leader remove the items of flushed prefixes, until the engine is closed.
func (e *Engine) purge() {
	p := replica.Purge{
		Replica: e.replica, Remove: e.removeAll, Now: e.Now,
		Active:   func() bool { return e.Health() == nil && e.status.Load().Role == "leader" },
		MayEvict: func() bool { return e.backfiller.Status().From == "" },
	}
	p.Run(e.ctx, e.log)
}

// removeAll is [replica.Purge.Remove].
func (e *Engine) removeAll(ctx context.Context, removals []attune.Change) {
	done := make(chan struct{})
	call := &attune.Call{Ctx: ctx, Deadline: time.Now().Add(purgeTimeout), Done: func() { close(done) }}
	if !e.submit(purgeCall(call, removals)) {
		<-done
	}
}

// purgeCall makes call the eviction of several items. A member that does not lead any more forwards
// only the first one.
func purgeCall(call *attune.Call, removals []attune.Change) localCall {
	for i := range removals {
		call.Ops = append(call.Ops, attune.Op{Key: removals[i].Key, Compare: uint64(removals[i].Prior)})
	}
	call.Res = make([]attune.Result, len(removals))
	return localCall{call: call, kind: kindEvict, lost: lost{removals[0].Key.Hash, removals[0].Prior}}
}

// decidePurge removes exactly version Compare of each key. The change has the text, so that backends
// delete the bytes; the lookup must not, or it would not find a flushed item.
func (c *core) decidePurge(ops []attune.Op) {
	for i := range ops {
		key, version := ops[i].Key, attune.Version(ops[i].Compare)
		if it, _ := c.current(attune.Key{Hash: key.Hash}, false); it.Version == version && !it.Deleted {
			c.add(attune.Change{Key: key, Item: attune.Item{Deleted: true}, Prior: version}, -1)
		}
	}
}
