package session

import (
	"cmp"
	"errors"
	"iter"
	"slices"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/protocol"
)

// This file determines what a flush covers. Only the controller of the client knows of scopes and exemptions: shards
// get ordinary flushes.

var errOldFleetCannotExempt = errors.New("not executed: the servers of warm-from cannot exempt a keyspace from flush_all; finish the move first")

func isFlushAll(op *attune.Op) bool { return op.Verb == attune.Flush && !op.FlushesPrefix() }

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

// sparesOldKeys reports whether a flush_all of this client reaches the old fleet, and would have to spare some of its keys.
func (d *dispatcher) sparesOldKeys(all placement.Spaces) bool {
	if d.old == nil || !d.old.Namespace().Overlaps(d.client.namespace()) {
		return false
	}
	return all.Under([]byte(d.old.Namespace())).Table().HasExemption()
}

// placeFlush routes the current command, a flush.
func (d *dispatcher) placeFlush(rt *route.Router, all placement.Spaces, op *attune.Op) waitKind {
	if isFlushAll(op) && d.sparesOldKeys(all) {
		d.client.audit("flush_all refused")
		d.rejection = errOldFleetCannotExempt
		d.pass.Exit()
		return waitNothing
	}
	d.client.logFlush(op)
	d.routedBatch = rt.NewBatch(&d.positions, d.exec.Reader, d.exec.Call.Done)
	for part, space := range d.client.flushTargets(op, all) {
		d.routedBatch.AddFlush(space.Numbers(), part)
	}
	return d.startBatch(d.commands.next + 1)
}

// flush implements executeOp for a flush of the only shard. It executes one part after the other, until one fails.
func (s *Session) flush(r *protocol.Request) bool {
	for parts := len(s.client.flushParts(&r.Op)); s.flushed < parts; s.flushed++ {
		if s.unanswered == 0 && !s.executeWrites() {
			return false
		}
		s.unanswered = 0
		if s.work.Results[0].Status != attune.Flushed {
			break
		}
	}
	s.flushed = 0
	s.respond(r, &s.work.Results[0])
	return true
}
