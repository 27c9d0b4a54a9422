package group_test

import (
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/ordered/group"
)

// The proposals of a deposed leader are not in the log: another entry takes the index of the first, and
// the second follows an entry of a later term. Neither may be acknowledged as it was decided, nor stay in
// flight, or a re-elected leader could not propose any more.
func TestSimProposalsOfAnEarlierTermAreDecidedAgain(t *testing.T) {
	for _, timeout := range []time.Duration{0, opTimeout} { // of the first: if it expires, no entry follows
		s := newSim(t, 1, broken{})
		old, other := s.roles(t)
		s.ask(old, simInput{verb: attune.Set, key: "k", value: "0"})
		s.isolate(old)
		first := old.submit(group.Write, timeout, old.op(attune.Set, "first", "v"))
		old.turn()
		second := old.submit(group.Write, 0, old.op(attune.Incr, "k", ""))
		old.turn()
		if st := old.core.Status(); st.Last != st.Applied+2 {
			t.Fatal("two entries were not proposed: " + s.describe())
		}
		s.run(s.now + 5*time.Second)
		clear(s.cut)
		s.run(s.now + 5*time.Second)
		if (first.Err == nil) != (timeout == 0) || second.Err != nil {
			t.Errorf("answered with %v and %v", first.Err, second.Err)
		}
		s.want(other, "k", "1")
		if first.Err == nil {
			s.want(other, "first", "v")
		}
	}
}

// Raft drops what is proposed during a leader transfer. Such requests wait, and are executed once.
func TestSimDroppedProposalsAreRepeated(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, other := s.roles(t)
	s.ask(leader, simInput{verb: attune.Set, key: "k", value: "1"})
	other.paused = true
	_, _, err := leader.core.Transfer(other.name())
	s.must(err)
	call := leader.submit(group.Write, 0, leader.op(attune.Incr, "k", ""), attune.Op{Verb: attune.Flush})
	s.run(s.now + group.TickEvery)
	if call.Err != errPending {
		t.Fatalf("answered during the transfer: %v", call.Err)
	}
	s.run(s.now + 5*time.Second)
	if call.Err != nil || call.Res[0].Number != 2 {
		t.Errorf("%v, %+v", call.Err, call.Res)
	}
	s.want(leader, "k", "")
}
