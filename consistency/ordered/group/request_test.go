package group_test

import (
	"cmp"
	"errors"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/ordered/group"
)

// Without a quorum, writes and read index requests cannot be sent, for an unlimited time. Requests
// that complete meanwhile must not stay queued until the quorum returns.
func TestSimCompletedRequestsAreReleasedWithoutAQuorum(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	n := s.nodes[0]
	if !n.core.Serving() {
		t.Fatal(s.describe())
	}
	for _, o := range s.nodes[1:] {
		o.crash(false)
	}
	const calls, every = 2000, 10 * time.Millisecond
	answered := 0
	for i := range calls {
		n.do(simInput{read: i%2 == 0, verb: attune.Set, key: "k", value: "v"}, func(simOutput) { answered++ })
		s.run(s.now + every)
	}
	const bound = 3 * int(opTimeout/every)
	if kept := n.core.Kept(); answered < calls-bound || kept > bound {
		t.Errorf("%d of %d are answered, and %d kept", answered, calls, kept)
	}
}

// A lagging replica receives read indexes that it will not reach for a long time. Reads that no
// longer wait for them are released too.
func TestSimReadsThatAreAnsweredDoNotWaitForTheirIndex(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, n := s.roles(t)
	n.full = true // so it drops appends
	s.ask(leader, simInput{verb: attune.Set, key: "k", value: "v"})
	for range 100 {
		n.submit(group.Barrier, opTimeout)
		s.run(s.now + 2*time.Millisecond)
	}
	if st := n.core.Status(); st.Pending != 100 || st.Rounds != 100 {
		t.Fatalf("%d reads wait, after %d rounds", st.Pending, st.Rounds)
	}
	s.run(s.now + 2*opTimeout)
	if n.core.Kept() != 0 || n.core.Status().Pending != 0 {
		t.Errorf("%d requests are kept, %d are pending", n.core.Kept(), n.core.Status().Pending)
	}
}

// With a full disk a controller accepts only commands that free space; an overloaded one accepts
// none.
func TestSimAdmissionControl(t *testing.T) {
	full := errors.New("3 bytes left")
	ops := func(verbs ...attune.Verb) (ops []attune.Op) {
		for _, v := range verbs {
			ops = append(ops, attune.Op{Verb: v})
		}
		return ops
	}
	for _, c := range []struct {
		ops     []attune.Op
		full    error
		pending int
		want    error
	}{
		{ops(attune.Set), nil, 1, nil},
		{ops(attune.Set), full, 1, full},
		{ops(attune.Touch), full, 1, full},
		{ops(attune.Delete, attune.Flush), full, 1, nil},
		{ops(attune.Delete, attune.Incr), full, 1, full},
		{ops(attune.Delete), nil, group.MaxWaiting, nil},
		{ops(attune.Delete), nil, group.MaxWaiting + 1, group.ErrBusy},
	} {
		s := newSimOf(t, 1, 1, broken{})
		n, _ := s.roles(t)
		n.choked, n.diskFull = true, c.full
		for range c.pending - 1 {
			n.submit(group.Write, 0)
		}
		call := n.submit(group.Write, 0, c.ops...)
		n.turn()
		if !errors.Is(call.Err, cmp.Or(c.want, errPending)) {
			t.Errorf("%v, full %v, %d pending: %v", c.ops, c.full, c.pending, call.Err)
		}
	}
}
