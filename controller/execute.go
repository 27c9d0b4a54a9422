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

// asked is the request to the engine that a session waits for.
type asked uint8

const (
	askedNothing  asked = iota
	askedBarrier        // for the reads received so far
	askedFetch          // of bytes for the current read, and for others behind it
	askedRecover        // of the bytes of the current read
	askedLease          // the write that the current read requires
	askedWrites         // consecutive ones of the batch
	askedGate           // to open
	askedParts          // what is for several shards, or for one that is elsewhere
	askedOldRead        // what the current read lacks, from the old fleet, and others behind it
	askedOldWrite       // to have the old fleet made ready for what stands together
)

// isRead reports whether op is served by the local replica after a barrier. A lease may require a
// write; see read.
func isRead(op *attune.Op) bool {
	return op.Verb == attune.Get && !op.Mode.Has(attune.Retime)
}

// answered handles a response that came later. That to a read is handled by the read itself, when
// run calls it again.
func (s *session) answered() {
	asked := s.asked
	s.asked = askedNothing
	switch asked {
	case askedBarrier:
		s.barriers.ended(s.call.Err)
	case askedFetch:
		if t := s.call.Trace; t != nil {
			t.Ended("store get", "the backend has answered")
		}
	case askedRecover:
		if t := s.call.Trace; t != nil {
			t.Ended("peer get", "peers were asked for the value")
		}
		s.got = asked
	case askedLease:
		s.wrote()
		s.got = asked
	case askedWrites:
		s.wrote()
		s.opsToTell = len(s.work.ops)
	case askedOldRead:
		// The key may have been written meanwhile, and a miss there is one only if it was not.
		s.barriers = barriers{}
		s.work.ahead.forget()
		s.now = s.clock()
	}
}

// limit sets the deadline of the next request to the engine.
func (s *session) limit(sh *shard) {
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
	if s.got == askedLease {
		s.got = askedNothing
		s.tellLease(r)
		return
	}
	var item attune.Item
	err := s.look(sh, r, &item)
	if s.asked != askedNothing {
		return
	}
	if err != nil {
		s.tell(r, &attune.Result{Status: attune.Failed, Err: err})
		return
	}
	if s.node.old != nil && !item.Live(s.now) && s.missedHere(&item) {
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
		if s.execute(sh, askedLease) {
			s.tellLease(r)
		}
		return
	}
	if res.Status == attune.Miss && item.Version != 0 {
		s.tally.add(getExpired, 1)
	}
	if res.Stale = res.Stale || s.basis.marked; (s.ruled || r.Hint != nil) && s.basis.age != unknownAge {
		res.Number = uint64(s.basis.age.Milliseconds()) + 1 // see annotate
	}
	s.tell(r, &res)
}

// tellLease responds to a read that was a write.
func (s *session) tellLease(r *protocol.Request) {
	res := &s.work.res[0]
	if !res.Absent {
		// The engine read the item once more: the response is to say how it was used before this
		// command.
		res.Item.Fetched, res.Item.Accessed = s.used.fetched, s.used.accessed
	}
	s.tell(r, res)
}

// look fills in the zero item for a read, unless there is none, or the engine responds later.
func (s *session) look(sh *shard, r *protocol.Request, item *attune.Item) (err error) {
	op := &r.Op
	if s.got == askedRecover {
		s.got = askedNothing
		*item = s.work.res[0].Item
		return s.call.Err
	}
	if s.basis = (basis{}); s.ruled || r.Hint != nil || sh.fresh.policy.Load() != nil {
		s.basis, err = s.satisfy(sh, op.Key)
	} else if s.barriers.passed&ownBarrier == 0 {
		err = s.pass(sh, ownBarrier, false)
	}
	if err != nil || s.asked != askedNothing {
		return err
	}
	bump := !op.Mode.Has(attune.NoBump)
	if !op.NeedsValue() {
		*item = sh.replica.Peek(op.Key, bump)
	} else if sh.remote {
		for here := false; ; {
			if *item, here, err = s.here(sh, op, bump); here {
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
		err = sh.replica.Load(s.call.Ctx, op.Key, s.work.value, used, item)
		// A Large value is the backend's own memory, and must not be overwritten.
		if len(item.Value) < kvadapter.Large && cap(item.Value) > cap(s.work.value) {
			s.work.value = item.Value[:0]
		}
	}
	if err != nil && (errors.Is(err, replica.ErrGone) || errors.Is(err, kvadapter.ErrUnavailable) && sh.peers) ||
		item.Expires > s.now && sh.due != nil && !s.basis.fallback && sh.due(item.Expires) {
		*item, err = s.retrieve(sh, op, *item)
	}
	return err
}

// retrieve has the engine fetch the value of an item that the replica has lost, or the current
// state of one that is due to expire.
func (s *session) retrieve(sh *shard, op *attune.Op, lost attune.Item) (attune.Item, error) {
	if len(s.work.res) == 0 {
		s.work.res = append(s.work.res, attune.Result{})
	}
	s.call.Ops, s.call.Res = nil, s.work.res[:1]
	s.limit(sh)
	if !sh.engine.Recover(&s.call, op.Key, lost) {
		s.asked = askedRecover
		return attune.Item{}, nil
	}
	return s.work.res[0].Item, s.call.Err
}

// ahead are the values that a session fetches together: those of the read it is at and of others
// behind it in the batch. While they are on their way they belong to the queue of the replica.
type ahead struct {
	writebehind.Read
	slot   [batchSize]uint8 // batch[i] has Got[slot[i]-1], if not 0
	rounds int              // for the current read
}

// forget drops what was fetched, and the memory that it holds.
func (a *ahead) forget() {
	clear(a.slot[:])
	clear(a.Got)
	a.Keys, a.Got, a.rounds, a.Done = a.Keys[:0], a.Got[:0], 0, nil
}

// here gets the item of the current read if it need not be fetched, or was. Of
// later reads no more than bytes were fetched with it: each sees what the index says
// when its turn comes, so they see things in order.
func (s *session) here(sh *shard, op *attune.Op, bump bool) (item attune.Item, ok bool, err error) {
	a := &s.work.ahead
	var none replica.Got
	got := &none
	if i := a.slot[s.next]; i > 0 {
		got = &a.Got[i-1]
	}
	item, ok, err = sh.replica.Here(op.Key, got, bump)
	if !ok && a.rounds == fetchRounds {
		ok, err = true, replica.ErrBusy
	}
	if ok {
		a.rounds = 0
	}
	return item, ok, err
}

// fetchRounds is how often the bytes of a read are fetched, if its key is written
// each time before they come.
const fetchRounds = 64

// fetchAhead asks for the value that this read needs, and for those behind it, up to
// the next write or until they are worth a reply. False: it needs none any more.
func (s *session) fetchAhead(sh *shard) bool {
	a := &s.work.ahead
	rounds := a.rounds
	a.forget()
	a.rounds = rounds + 1
	size := 0 // what a client that does not read would make this session hold
	for i := s.next; i < s.together() && size < highWater; i++ {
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
			a.slot[i] = uint8(len(a.Keys))
		} else if i == s.next {
			return false // they have come by another way since
		}
	}
	a.Deadline, a.Timeout, a.Done = s.deadline(sh), consistency.ErrTimeout, s.call.Done
	s.asked = askedFetch
	sh.replica.Queue().Get(&a.Read)
	return true
}

// write executes the writes of the batch from next on. Commands that need no engine may be between
// them; a read may not, and a flush is executed alone.
func (s *session) write() {
	var sh *shard
	s.work.ops = s.work.ops[:0]
	for i := s.next; i < s.together(); i++ {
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
				sh = s.node.root.Load()
			}
			break
		}
		sh = s.route(&r.Op.Key)
		s.work.ops = append(s.work.ops, r.Op)
	}
	if s.tracer != nil {
		s.weigh(&s.work.ops[0], len(s.work.ops))
	}
	if s.node.old != nil && s.tellOldFleet() {
		return
	}
	if s.execute(sh, askedWrites) {
		s.opsToTell = len(s.work.ops)
	}
}

// logFlush logs flush_all. Prefixes may be flushed as often as keys are deleted.
func (s *session) logFlush(op *attune.Op) {
	if !op.FlushesPrefix() {
		s.node.log.Info("flush_all", zap.String("client", s.remote), zap.Int64("delay", op.Exptime))
	}
}

// execute passes s.work.ops to sh. It reports whether the results are in s.work.res; if not, they
// are when the engine has responded.
func (s *session) execute(sh *shard, what asked) bool {
	for len(s.work.res) < len(s.work.ops) {
		s.work.res = append(s.work.res, attune.Result{})
	}
	s.call.Ops, s.call.Res = s.work.ops, s.work.res[:len(s.work.ops)]
	s.limit(sh)
	if !sh.engine.Write(&s.call) {
		s.asked = what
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
	s.work.ahead.forget() // fetched values may have changed
}
