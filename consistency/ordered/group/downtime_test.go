package group_test

import (
	"testing"
	"time"

	"github.com/attunekv/attune"
)

// The clocks of the leader and of one follower stand still for a minute. The other follower is elected soon after that.
func TestSimSuspendedQuorumExpiresNothingEarly(t *testing.T) {
	s := newLeaseSim(t, 3)
	s.leader.paused, s.third.paused = true, true
	s.run(s.now + time.Minute)
	for _, n := range []*simNode{s.leader, s.third} {
		n.paused, n.lag = false, n.lag+time.Minute
		n.turn()
	}
	s.run(s.now + 3*time.Second)
	op := s.leader.op(attune.Set, "k", "brief")
	op.Exptime = 30
	s.write(s.leader, op)
	end := s.now + 30*time.Second
	s.run(s.now + time.Second)
	s.elect(s.holder, s.third)
	s.run(end - time.Second)
	s.want(s.holder, "k", "brief")
	s.run(end + time.Second)
	s.want(s.holder, "k", "")
}
