package controller

import (
	"cmp"
	"strconv"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/internal/failure"
	"github.com/attunekv/attune/protocol"
)

// barrier is a kind of read barrier of a [consistency.Engine], as a bit; stronger ones are higher.
type barrier uint8

const (
	ownBarrier barrier = 1 << iota
	monotonicBarrier
	recentBarrier
	latestBarrier
)

// barriers tracks a session's barriers since it last received input or wrote. A failed barrier is not
// repeated: in a pipeline, each read would wait as long as the first.
type barriers struct {
	passed, failed, last barrier
	err                  error
}

// ended records the result of the last barrier.
func (b *barriers) ended(err error) {
	if err != nil {
		b.failed, b.err = b.failed|b.last, err
	} else {
		b.passed |= b.last
	}
}

// pass takes the session through a barrier, unless it has to wait: then it is called again. With
// hurry it leaves half of its time for what follows a failure.
func (s *session) pass(sh *shard, which barrier, hurry bool) error {
	if b := &s.barriers; (b.passed|b.failed)&which != which {
		if s.setDeadline(sh); hurry && !s.call.Deadline.IsZero() {
			s.call.Deadline = s.turn.Add(s.call.Deadline.Sub(s.turn) / 2)
		}
		var ended bool
		switch b.last = which; which {
		case ownBarrier:
			ended = sh.engine.Barrier(&s.call)
		case monotonicBarrier:
			ended = sh.engine.Monotonic(&s.call)
		case recentBarrier:
			ended = sh.engine.Recent(&s.call)
		case latestBarrier:
			ended = sh.engine.Latest(&s.call)
		}
		if !ended {
			s.pending = waitBarrier
			return nil
		}
		if b.ended(s.call.Err); !sh.alone {
			s.now = s.clock() // the barrier may have advanced it, and the replica
		}
	}
	if s.barriers.failed&which != 0 {
		return s.barriers.err
	}
	return nil
}

// barrierFor returns the barrier that a read at a level needs; 0 is none.
func (sh *shard) barrierFor(level consistency.Level) barrier {
	switch {
	case level == consistency.Linearizable, level < sh.level:
		return latestBarrier
	case level == consistency.Eventual:
		return 0
	}
	return monotonicBarrier
}

var errStale = failure.TooStale

// basis describes the staleness of the replica that serves a read.
type basis struct {
	age      time.Duration // of the replica, at most
	fallback bool          // it is older than promised
	marked   bool          // and the response says so
}

// satisfy is pass for a read with a rule, or in a keyspace with a bound or a fallback.
func (s *session) satisfy(sh *shard, key attune.Key) (b basis, err error) {
	rule, policy := s.rule(s.next), cmp.Or(sh.fresh.policy.Load(), &keyspace.Reads{})
	which := sh.barrierFor(sh.level)
	if rule.flags&ruleLevel != 0 {
		which = sh.barrierFor(rule.level)
	}
	if rule.after != 0 {
		if it := sh.replica.Peek(key, false); it.CAS != rule.after && uint64(it.Version) < rule.after {
			which = latestBarrier
		}
	}
	if b.age = sh.fresh.latest.age(s.turn); rule.bound != 0 || rule.flags&ruleAge != 0 {
		sh.fresh.want(s.turn)
	}
	recent := sh.fresh.recent.age(s.turn)
	if rule.bound != 0 && b.age > rule.bound {
		which = latestBarrier
	} else if rule.bound == 0 && policy.MaxStaleness != 0 && recent > policy.MaxStaleness {
		which = max(which, recentBarrier)
	}
	b.marked = policy.Fallback == keyspace.Stale && rule.flags&ruleMeta != 0
	falls := !rule.demands() && (b.marked || policy.Fallback == keyspace.Local)
	switch {
	case which >= recentBarrier && falls && sh.fresh.recent.failed.Load(),
		which == recentBarrier && policy.WhenBehind == keyspace.Refuse && recent != unknownAge:
		err = errStale
	default:
		err = s.pass(sh, which, falls)
	}
	if b.fallback = err != nil && falls; b.fallback {
		return b, nil
	}
	if which == latestBarrier {
		b.age = 0
	}
	return basis{age: b.age}, err
}

// fallBack prepares a read of a partitioned replica.
func (s *session) fallBack(sh *shard, op *attune.Op, item *attune.Item) {
	s.env.fallbackReads.Add(1)
	op.Mode &^= attune.Lease | attune.Vivify // it must not write
	if age := sh.fresh.recent.age(s.turn); sh.group != nil && age != unknownAge && !item.Live(s.now+age.Milliseconds()) {
		*item = attune.Item{} // the clock of the log stands still
	}
}

// annotate adds to the response to the current command what memcached has no flags for. Results of
// reads carry the age as their Number: milliseconds plus 1, 0 if unknown.
func (s *session) annotate(r *protocol.Request, res *attune.Result) {
	if res.Stale && res.Status == attune.Miss {
		r.Extra = []byte(" X")
	}
	if s.rule(s.next).flags&ruleAge != 0 {
		r.Extra = strconv.AppendInt(append(r.Extra, " Page="...), int64(res.Number)-1, 10)
	}
}
