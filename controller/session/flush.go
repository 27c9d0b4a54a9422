package session

import (
	"cmp"
	"iter"
	"slices"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/protocol"
)

// This file determines what a flush covers. Only the controller of the client knows of scopes and exemptions: shards
// get ordinary flushes.

// restrictFlushAll sets the scope for a flush_all, or refuses the command.
func (c *client) restrictFlushAll(r *protocol.Request) {
	user := cmp.Or(c.user, c.tracedUser, users.Operator)
	var overlap bool
	c.scope, overlap = c.port.FlushScope.Intersect(user.FlushScope)
	forbidden := func(part attune.Op) bool { return !mayExecute(user, &part) }
	switch {
	case !overlap || slices.ContainsFunc(c.flushParts(&r.Op), forbidden):
		c.deny(r)
	case len(c.scope) > 0 && r.Op.Exptime > 0:
		c.audit("flush_all refused", zap.Int64("delay", r.Op.Exptime))
		r.RejectDelay(c.namespace() != "")
	}
}

// mayFlushByDelete reports whether the client's port or its user has the option flush-by-delete.
func (c *client) mayFlushByDelete() bool {
	return c.port.FlushByDelete || (c.user != nil && c.user.FlushByDelete)
}

// refuseFlushByDelete refuses a flush that was sent as a delete. It also logs that, as a client with noreply gets no error.
func (c *client) refuseFlushByDelete(r *protocol.Request) {
	c.log.Warn("a delete of attune:flush:PREFIX was refused: if the application means to flush, give its address or its user the option flush-by-delete",
		zap.String("client", c.remote))
	r.RejectFlushByDelete()
}

// flushParts returns the flushes that are executed for op: one for each prefix of the scope, or op itself.
func (c *client) flushParts(op *attune.Op) (parts []attune.Op) {
	if op.FlushesPrefix() || len(c.scope) == 0 {
		return []attune.Op{*op}
	}
	for _, prefix := range c.scope {
		parts = append(parts, attune.Op{Verb: attune.Flush, Key: attune.Key{Text: []byte(prefix)}})
	}
	return parts
}

// flushTargets returns each part of a flush with each keyspace that executes it.
func (c *client) flushTargets(op *attune.Op, all placement.Spaces) iter.Seq2[*attune.Op, *placement.Space] {
	return func(yield func(*attune.Op, *placement.Space) bool) {
		for _, part := range c.flushParts(op) {
			for _, space := range all.Under(part.Key.Text) {
				spared := isFlushAll(op) && space.Exempt()
				if !spared && !yield(&part, &space) {
					return
				}
			}
		}
	}
}

// mayFlush reports whether this client may change all keyspaces that a flush reaches.
func (c *client) mayFlush(op *attune.Op, all placement.Spaces) bool {
	for _, space := range c.flushTargets(op, all) {
		if !c.mayWrite(space) {
			return false
		}
	}
	return true
}

// logFlush writes flush_all to the audit log. It omits flushes of a prefix, which may be as frequent as deletes.
func (c *client) logFlush(op *attune.Op) {
	switch {
	case op.FlushesPrefix():
	case len(c.scope) > 0:
		c.audit("flush_all", zap.Strings("prefixes", c.scope))
	default:
		c.audit("flush_all", zap.Int64("delay", op.Exptime))
	}
}
