package controller

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/protocol"
)

// oldReads tracks a session's lookups in the old fleet, by index in the batch. A miss is looked up
// once, and once more if another controller was about to store the item.
type oldReads struct {
	asked, again uint32
	// removed marks those of work.ops whose keys existed in the old fleet.
	removed uint32
	// prepared is set when work.ops may be executed, unless err is set.
	prepared bool
	err      error
}

// readThrough starts to fetch the current miss, and later ones up to the next write, from the old
// fleet. It returns false if that was already done and found nothing.
func (s *session) readThrough(item *attune.Item) bool {
	o := &s.work.old
	bit := uint32(1) << s.next
	switch {
	case o.asked&bit == 0:
	case item.Claim() && o.again&bit == 0:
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
		if !isRead(&r.Op) {
			break
		}
		if i == s.next || o.asked&(1<<i) == 0 && !s.old.sh.has(r.Op.Key, false) {
			keys = append(keys, r.Op.Key)
			o.asked |= 1 << i
		}
	}
	s.pending = waitOldRead
	old, done := s.old, s.call.Done
	old.running.Go(func() {
		old.warm(keys)
		done()
	})
	return true
}

// prepareOldFleet prepares the old fleet for s.work.ops. It returns false if it is prepared, and true
// if that is in progress or the ops have failed.
func (s *session) prepareOldFleet() bool {
	work := s.work
	if work.old.prepared {
		work.old.prepared = false
		if work.old.err != nil {
			for len(work.res) < len(work.ops) {
				work.res = append(work.res, attune.Result{})
			}
			for i := range work.ops {
				work.res[i] = attune.Result{Status: attune.Failed, Err: work.old.err}
			}
			s.unanswered = len(work.ops)
			return true
		}
		for i := range work.ops {
			if op := &work.ops[i]; op.Verb == attune.Delete {
				op.Mode |= attune.Vivify // it must win over an old value that a peer stores meanwhile
			}
		}
		return false
	}
	s.pending = waitOldWrite
	old, done := s.old, s.call.Done
	old.running.Go(func() {
		work.old.removed, work.old.err = old.prepare(work.ops)
		work.old.prepared = true
		done()
	})
	return true
}

// mergeOldDelete corrects the result of the i-th of work.ops: a delete has removed an item if
// it was in the old fleet.
func (s *session) mergeOldDelete(i int, res *attune.Result) {
	if s.work.old.removed&(1<<i) != 0 && s.work.ops[i].Verb == attune.Delete && res.Status == attune.NotFound {
		res.Status = attune.Deleted
	}
}
