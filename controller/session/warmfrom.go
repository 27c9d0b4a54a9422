package session

import (
	"cmp"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/controller/warmfrom"
	"github.com/attunekv/attune/internal/servers/oldfleet"
	"github.com/attunekv/attune/protocol"
)

// oldReads tracks a session's lookups in the old fleet, by index in the batch. A miss is looked up
// once, and once more if another controller was about to store the item.
type oldReads struct {
	// asked has a bit for each command that was looked up, and again for each that was looked up a second time.
	asked, again uint32
	// removed has a bit for each of work.Ops whose key existed in the old fleet.
	removed uint32
	// prepared is set when work.Ops may be executed, unless err is set.
	prepared bool
	err      error

	passed    []oldfleet.Request // the next commands, which the old servers have executed
	takenOver *attune.Result     // of the current command, a takeover
}

// skipPassed drops the result of the current command, if the old servers have executed it.
func (o *oldReads) skipPassed(r *protocol.Request) {
	if len(o.passed) > 0 && r.Kind == protocol.Op {
		o.passed = o.passed[1:]
	}
}

// oldShard returns the old fleet, bound to the local shard on which the session executes its commands.
func (s *Session) oldShard() warmfrom.Shard {
	sh := s.dispatch.current()
	return s.old.For(sh, s.dispatch.gate.Table().Keyspace(sh.Number))
}

// readThrough starts to fetch the current miss, and later ones up to the next write, from the old
// fleet. It returns false if that was already done and found nothing, or if the key is outside the old fleet's
// namespace. It is the executor's Fill.
func (s *Session) readThrough(claimed bool) bool {
	o := &s.work.old
	bit := uint32(1) << s.next
	switch {
	case !s.old.Namespace().Contains(s.work.batch[s.next].Op.Key.Text):
		return false
	case o.asked&bit == 0:
	case claimed && o.again&bit == 0:
		o.again |= bit
	default:
		return false
	}
	var keys []attune.Key
	old := s.oldShard()
	for i := s.next; i < cmp.Or(s.dispatch.placed, s.n); i++ {
		r := &s.work.batch[i]
		if r.Kind != protocol.Op {
			continue
		}
		if !shard.IsRead(&r.Op) {
			break
		}
		if i == s.next || (o.asked&(1<<i) == 0 && !old.Has(r.Op.Key)) {
			keys = append(keys, r.Op.Key)
			o.asked |= 1 << i
		}
	}
	old.Warm(keys, s.exec.Call.Done)
	return true
}

// prepareOldFleet prepares the old fleet for s.work.Ops, and reports whether the preparation has finished. If not, the
// session waits, and calls prepareOldFleet again.
func (s *Session) prepareOldFleet() bool {
	old := &s.work.old
	if old.prepared {
		old.prepared = false
		warmfrom.Adapt(s.work.Ops)
		return true
	}
	s.pending = waitOldWrite
	done := s.exec.Call.Done
	s.oldShard().Prepare(s.work.Ops, func(removed uint32, err error) {
		old.removed, old.err, old.prepared = removed, err, true
		done()
	})
	return false
}

// mergeOldDelete corrects the result of work.Ops[i]: a delete counts as having removed an item if the item was in the
// old fleet.
func (s *Session) mergeOldDelete(i int, res *attune.Result) {
	if s.work.old.removed&(1<<i) != 0 {
		warmfrom.MergeDelete(&s.work.Ops[i], res)
	}
}
