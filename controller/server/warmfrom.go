package server

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
)

// oldReads tracks a session's lookups in the old fleet, by index in the batch. A miss is looked up
// once, and once more if another controller was about to store the item.
type oldReads struct {
	asked, again uint32
	// removed has a bit for each of work.Ops whose key existed in the old fleet.
	removed uint32
	// prepared is set when work.Ops may be executed, unless err is set.
	prepared bool
	err      error
}

// readThrough starts to fetch the current miss, and later ones up to the next write, from the old
// fleet. It returns false if that was already done and found nothing. It is the executor's Fill.
func (s *session) readThrough(claimed bool) bool {
	o := &s.work.old
	bit := uint32(1) << s.next
	switch {
	case o.asked&bit == 0:
	case claimed && o.again&bit == 0:
		o.again |= bit
	default:
		return false
	}
	var keys []attune.Key
	for i := s.next; i < s.n; i++ {
		r := &s.work.batch[i]
		if r.Kind != protocol.Op {
			continue
		}
		if !shard.IsRead(&r.Op) {
			break
		}
		if i == s.next || (o.asked&(1<<i) == 0 && !s.old.Has(r.Op.Key)) {
			keys = append(keys, r.Op.Key)
			o.asked |= 1 << i
		}
	}
	s.old.Warm(keys, s.exec.Call.Done)
	return true
}

// prepareOldFleet prepares the old fleet for s.work.Ops, and reports whether that has ended. If not, it is called
// again after the wait.
func (s *session) prepareOldFleet() bool {
	old := &s.work.old
	if old.prepared {
		old.prepared = false
		for i := range s.work.Ops {
			if op := &s.work.Ops[i]; op.Verb == attune.Delete {
				op.Mode |= attune.Vivify // it must win over an old value that a peer stores meanwhile
			}
		}
		return true
	}
	s.pending = waitOldWrite
	done := s.exec.Call.Done
	s.old.Prepare(s.work.Ops, func(removed uint32, err error) {
		old.removed, old.err, old.prepared = removed, err, true
		done()
	})
	return false
}

// mergeOldDelete corrects the result of the i-th of work.Ops: a delete has removed an item if
// it was in the old fleet.
func (s *session) mergeOldDelete(i int, res *attune.Result) {
	if s.work.old.removed&(1<<i) != 0 && s.work.Ops[i].Verb == attune.Delete && res.Status == attune.NotFound {
		res.Status = attune.Deleted
	}
}
