package session

import (
	"cmp"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/controller/warmfrom"
	"github.com/attunekv/attune/protocol"
)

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
