package controller

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/writebehind"
)

// waitKind identifies the asynchronous request that a session waits for.
type waitKind uint8

const (
	waitNothing   waitKind = iota
	waitBarrier            // for the reads received so far
	waitFetch              // of the values of the current read and later ones
	waitRepair             // read repair for the current read
	waitLease              // the write that the current read requires
	waitWrites             // consecutive writes of the batch
	waitGate               // to open
	waitParts              // commands for several shards, or for a remote one
	waitOldRead            // of the current miss and later ones, from the old fleet
	waitAdmission          // of the batch
	waitWorkspace          // a large one
	waitUpload             // memory for a value
	waitOldWrite           // that prepares the old fleet for consecutive writes
)

// isRead reports whether op is served by the local replica after a barrier. A lease may require a
// write; see read.
func isRead(op *attune.Op) bool {
	return op.Verb == attune.Get && !op.Mode.Has(attune.Retime)
}

// onlyReads reports whether op is a read that creates no item.
func onlyReads(op *attune.Op) bool { return isRead(op) && !op.Mode.Has(attune.Vivify) }

// answered handles an asynchronous response. A read consumes its own response when run calls it
// again.
func (s *session) answered() {
	kind := s.pending
	s.pending = waitNothing
	switch kind {
	case waitBarrier:
		s.barriers.ended(s.call.Err)
	case waitFetch:
		if t := s.call.Trace; t != nil {
			t.Ended("store get", "the backend has answered")
		}
	case waitRepair:
		if t := s.call.Trace; t != nil {
			t.Ended("peer get", "peers were asked for the value")
		}
		s.completed = kind
	case waitLease:
		s.wrote()
		s.completed = kind
	case waitWrites:
		s.wrote()
		s.unanswered = len(s.work.ops)
	case waitAdmission, waitWorkspace, waitUpload:
		q, t := s.queueOf(kind)
		s.busy = !q.endWait(t)
	case waitOldRead:
		// The key may have been written meanwhile; a miss in the old fleet counts only if it was not.
		s.barriers = barriers{}
		s.work.ahead.reset()
		s.now = s.clock()
	}
}

// setDeadline sets the deadline of the next request to the engine.
func (s *session) setDeadline(sh *shard) {
	if !sh.alone {
		s.call.Deadline = s.deadline(sh)
	}
}

// deadline returns the deadline of a request to sh that is made now; zero is none.
func (s *session) deadline(sh *shard) time.Time {
	d := s.conf.OpTimeout
	switch {
	case s.part != nil && !s.part.latest.IsZero():
		return s.part.latest
	case d == 0:
		return time.Time{}
	case sh.remote:
		// The turn may have served other connections first, which takes longer if values are
		// written to a backend.
		return time.Now().Add(d)
	}
	return s.turn.Add(d)
}

// read serves a read, unless it has to wait for the engine: then it is called again.
func (s *session) read(r *protocol.Request) {
	op := &r.Op
	sh := s.route(&op.Key)
	if s.completed == waitLease {
		s.completed = waitNothing
		s.respondLease(r)
		return
	}
	var item attune.Item
	err := s.load(sh, r, &item)
	if s.pending != waitNothing {
		return
	}
	if err != nil {
		s.respond(r, &attune.Result{Status: attune.Failed, Err: err})
		return
	}
	if s.old != nil && !item.Live(s.now) && s.readThrough(&item) {
		return
	}
	if s.basis.fallback {
		s.fallBack(sh, op, &item)
	}
	change, res := op.Decide(&item, s.now, nil)
	if !change.None() {
		// The read wins a lease or creates the item: that is a write, and is decided like one.
		s.used.fetched, s.used.accessed = item.Fetched, item.Accessed
		s.work.ops = append(s.work.ops[:0], *op)
		if s.execute(sh, waitLease) {
			s.respondLease(r)
		}
		return
	}
	if res.Status == attune.Miss && item.Version != 0 {
		s.tally.add(getExpired, 1)
	}
	if res.Stale = res.Stale || s.basis.marked; (s.ruled || r.Hint != nil) && s.basis.age != unknownAge {
		res.Number = uint64(s.basis.age.Milliseconds()) + 1 // see annotate
	}
	s.respond(r, &res)
}

// respondLease responds to a read that was a write.
func (s *session) respondLease(r *protocol.Request) {
	res := &s.work.res[0]
	if !res.Absent {
		// The engine read the item again, but the response must report its access state before this
		// command.
		res.Item.Fetched, res.Item.Accessed = s.used.fetched, s.used.accessed
	}
	s.respond(r, res)
}

// load reads into item, which must be zero. It stays zero if the key is absent or the engine responds
// asynchronously.
func (s *session) load(sh *shard, r *protocol.Request, item *attune.Item) (err error) {
	op := &r.Op
	if s.completed == waitRepair {
		s.completed = waitNothing
		*item = s.work.res[0].Item
		return s.call.Err
	}
	if s.basis = (basis{}); s.ruled || r.Hint != nil || sh.fresh.policy.Load() != nil {
		s.basis, err = s.satisfy(sh, op.Key)
	} else if s.barriers.passed&ownBarrier == 0 {
		err = s.pass(sh, ownBarrier, false)
	}
	if err != nil || s.pending != waitNothing {
		return err
	}
	bump := !op.Mode.Has(attune.NoBump)
	if !op.NeedsValue() {
		*item = sh.replica.Peek(op.Key, bump)
	} else if sh.remote {
		for ok := false; ; {
			if *item, ok, err = s.loadFetched(sh, op, bump); ok {
				break
			}
			if s.fetchAhead(sh) {
				return nil
			}
		}
	} else {
		var used time.Time
		if bump {
			used = s.turn
		}
		err = sh.replica.Load(&op.Key, s.work.value, used, item)
		// A Large value is the backend's own memory, and must not be overwritten.
		if len(item.Value) < kvadapter.Large && cap(item.Value) > cap(s.work.value) {
			s.work.value = item.Value[:0]
		}
	}
	if err != nil && (errors.Is(err, replica.ErrGone) || errors.Is(err, kvadapter.ErrUnavailable) && sh.peers) ||
		item.Expires > s.now && sh.due != nil && !s.basis.fallback && sh.due(item.Expires) {
		*item, err = s.readRepair(sh, op, *item)
	}
	return err
}

// readRepair asks the engine for the value of an item that the replica has lost, or for the current
// state of one that is due to expire.
func (s *session) readRepair(sh *shard, op *attune.Op, lost attune.Item) (attune.Item, error) {
	if len(s.work.res) == 0 {
		s.work.res = append(s.work.res, attune.Result{})
	}
	s.call.Ops, s.call.Res = nil, s.work.res[:1]
	s.setDeadline(sh)
	if !sh.engine.Recover(&s.call, op.Key, lost) {
		s.pending = waitRepair
		return attune.Item{}, nil
	}
	return s.work.res[0].Item, s.call.Err
}

// ahead holds the values that a session fetches in one round trip: that of the current read and those
// of later reads in the batch. The replica's queue owns them while the fetch is in flight.
type ahead struct {
	writebehind.Read
	from   int
	slot   []uint16 // batch[from+i] has Got[slot[i]-1], if not 0
	rounds int      // for the current read
}

// reset drops the fetched values and releases their memory.
func (a *ahead) reset() {
	a.slot = a.slot[:0]
	clear(a.Got)
	a.Keys, a.Got, a.rounds, a.Done = a.Keys[:0], a.Got[:0], 0, nil
}

// loadFetched returns the item of the current read if its value needs no fetch or was fetched
// already. Only values are fetched ahead: each read consults the index when it executes, so reads
// observe writes in order.
func (s *session) loadFetched(sh *shard, op *attune.Op, bump bool) (item attune.Item, ok bool, err error) {
	a := &s.work.ahead
	var none replica.Got
	got := &none
	if i := s.next - a.from; i >= 0 && i < len(a.slot) && a.slot[i] > 0 {
		got = &a.Got[a.slot[i]-1]
	}
	item, ok, err = sh.replica.TryGet(op.Key, got, bump)
	if !ok && a.rounds == fetchRounds {
		ok, err = true, replica.ErrBusy
	}
	if ok {
		a.rounds = 0
	}
	return item, ok, err
}

// fetchRounds limits the fetches for one read whose key is overwritten during each fetch.
const fetchRounds = 64

// fetchAhead requests the values of this read and later ones, up to the next write, highWater
// bytes or keepPart keys. It returns false if this read no longer needs a fetch.
func (s *session) fetchAhead(sh *shard) bool {
	a := &s.work.ahead
	rounds := a.rounds
	a.reset()
	a.from, a.rounds = s.next, rounds+1
	size := 0 // bytes that a client that does not read would pin
	for i := s.next; i < s.groupEnd() && size < highWater && len(a.Keys) < keepPart; i++ {
		a.slot = append(a.slot, 0)
		r := &s.work.batch[i]
		if r.Kind != protocol.Op {
			continue
		}
		if !isRead(&r.Op) {
			break
		}
		var got replica.Got
		if r.Op.NeedsValue() && s.route(&r.Op.Key) == sh && sh.replica.Lacks(r.Op.Key, &got) {
			size += got.Size
			a.Keys, a.Got = append(a.Keys, r.Op.Key), append(a.Got, got)
			a.slot[i-a.from] = uint16(len(a.Keys))
		} else if i == s.next {
			return false // the value became available meanwhile
		}
	}
	a.Deadline, a.Timeout, a.Done = s.deadline(sh), consistency.ErrTimeout, s.call.Done
	s.pending = waitFetch
	sh.replica.Queue().Get(&a.Read)
	return true
}

// write executes the writes of the batch from next on. Commands that need no engine may be between
// them; a read may not, and a flush is executed alone.
func (s *session) write() {
	var sh *shard
	var bound writeBound
	s.work.ops = s.work.ops[:0]
	for i := s.next; i < s.groupEnd(); i++ {
		r := &s.work.batch[i]
		if r.Kind == protocol.Reply || r.Kind == protocol.Noop {
			continue
		}
		if r.Kind != protocol.Op || isRead(&r.Op) {
			break
		}
		if r.Op.Verb == attune.Flush {
			if len(s.work.ops) > 0 {
				break
			}
			s.work.ops = append(s.work.ops, r.Op)
			if s.part == nil && !s.work.old.prepared {
				s.logFlush(&r.Op)
			}
			if sh = s.only; sh == nil {
				sh = s.shards.root.Load()
			}
			break
		}
		if !bound.admits(s, &r.Op) {
			break
		}
		sh = s.route(&r.Op.Key)
		s.work.ops = append(s.work.ops, r.Op)
	}
	if s.tracer != nil {
		s.sample(&s.work.ops[0], len(s.work.ops))
	}
	if s.old != nil && s.prepareOldFleet() {
		return
	}
	if s.execute(sh, waitWrites) {
		s.unanswered = len(s.work.ops)
	}
}

// logFlush logs flush_all. Prefixes may be flushed as often as keys are deleted.
func (s *session) logFlush(op *attune.Op) {
	if !op.FlushesPrefix() {
		s.audit("flush_all", zap.Int64("delay", op.Exptime))
	}
}

// execute passes s.work.ops to sh. It reports whether the results are in s.work.res; if not, they
// are when the engine has responded.
func (s *session) execute(sh *shard, kind waitKind) bool {
	for len(s.work.res) < len(s.work.ops) {
		s.work.res = append(s.work.res, attune.Result{})
	}
	s.call.Ops, s.call.Res = s.work.ops, s.work.res[:len(s.work.ops)]
	s.setDeadline(sh)
	if !sh.engine.Write(&s.call) {
		s.pending = kind
		return false
	}
	s.wrote()
	return true
}

// wrote cleans up after a write.
func (s *session) wrote() {
	for i := range s.work.ops {
		s.work.ops[i].Value = nil // it may be Large, and released by the backend
	}
	s.barriers = barriers{}
	// The time of responses must not be before the writes, or a TTL that was just set would be
	// returned a second longer.
	s.now = s.clock()
	s.work.ahead.reset() // fetched values may have changed
}
