package group_test

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune/consistency/ordered/group"
)

func TestSimAllVotersReadLocally(t *testing.T) {
	for _, size := range []int{1, 2, 3, 5} {
		s := newLeaseSim(t, size)
		for _, n := range s.nodes {
			s.keepReading(n)
		}
		s.run(s.now + moment)
		for range 300 {
			s.overwrite(s.leader)
			s.run(s.now + moment)
			for _, n := range s.nodes {
				if !n.covers("k") {
					t.Fatalf("of %d voters, %s needs a round at %v", size, n.name(), s.now)
				}
			}
		}
	}
}

func TestSimRareReadsRequestNoLease(t *testing.T) {
	s := newLeaseSim(t, 3)
	frames := s.capture(leaseFramesTo(s.leader))
	for range 5 {
		s.want(s.holder, "k", "old")
	}
	if len(*frames) > 0 {
		t.Errorf("%d requests", len(*frames))
	}
}

func TestSimLeasesThatAreOffLeaveNothing(t *testing.T) {
	s := newLeaseSim(t, 3)
	for _, n := range s.nodes {
		s.hold(n)
		s.keepReading(n)
	}
	for _, n := range s.nodes {
		n.setLease(0)
	}
	s.run(s.now + 3*simLease)
	frames := s.capture(func(f *simFrame) bool { return f.Kind == group.FrameLease })
	s.run(s.now + time.Second)
	s.isolate(s.leader)
	s.run(s.now + moment)
	began := s.now
	s.elect(s.third, s.holder)
	if took := s.now - began; took > moment || len(*frames) > 0 || s.leader.store.Lease() != 0 {
		t.Errorf("the election took %v, there were %d frames, and %v is on disk", took, len(*frames), s.leader.store.Lease())
	}
}

func TestSimOrderlyChangesWaitForNoLease(t *testing.T) {
	s := newLeaseSim(t, 3)
	for _, n := range s.nodes {
		s.keepReading(n)
	}
	s.run(s.now + simLease)
	s.leader.post(func() { _, _, _ = s.leader.core.Transfer(s.third.name()) })
	if took := s.until(s.third.leads); took > moment {
		t.Errorf("the transfer took %v", took)
	}
	s.run(s.now + simLease)
	s.hold(s.holder)
	s.holder.post(func() { s.holder.core.Leave(false) })
	s.run(s.now + simLease*3/4)
	s.holder.crash(false)
	if took := s.overwrite(s.third); took > moment {
		t.Errorf("after an orderly stop, a write took %v", took)
	}
}

func TestSimSlowFollowerLosesItsLease(t *testing.T) {
	for name, c := range map[string]struct {
		delay func(now time.Duration) time.Duration // of its acknowledgements
		pause time.Duration                         // between writes
	}{
		"distant":                   {func(time.Duration) time.Duration { return 10 * time.Millisecond }, 20 * time.Millisecond},
		"distant, with rare writes": {func(time.Duration) time.Duration { return 10 * time.Millisecond }, time.Second},
		"stops for 30 of 300 ms":    {func(now time.Duration) time.Duration { return max(30*time.Millisecond-now%(300*time.Millisecond), 0) }, 10 * time.Millisecond},
		"stops for 0.2 of 2.5 s":    {func(now time.Duration) time.Duration { return max(200*time.Millisecond-now%(2500*time.Millisecond), 0) }, 30 * time.Millisecond},
		"acknowledges nothing":      {func(time.Duration) time.Duration { return time.Hour }, time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			s := newLeaseSim(t, 3)
			s.leader.logMemory.SetLimit(1 << 20) // else writes would also wait for room in the log
			s.keepReading(s.holder)
			s.hold(s.holder)
			s.tap = func(f *simFrame) bool {
				delayed := f.From == s.holder.id && has(pb.MsgAppResp)(f)
				if delayed {
					s.after(c.delay(s.now), f.deliver)
				}
				return !delayed
			}
			var stalled time.Duration
			for range 500 {
				if took := s.overwrite(s.leader); took > moment {
					stalled += took
				}
				s.run(s.now + c.pause)
			}
			if stalled == 0 || stalled > 2*simLease {
				t.Errorf("writes have waited for %v in all", stalled)
			}
			s.tap = nil
			s.ask(s.leader, simInput{read: true, key: "k"})
			s.overwrite(s.leader)
			s.run(s.now + 7*time.Second)
			s.hold(s.holder)
		})
	}
}

func TestSimDelayedVotesCauseNoSecondElection(t *testing.T) {
	s := newLeaseSim(t, 3)
	for _, n := range s.nodes {
		n.setLease(group.MaxLease)
	}
	s.run(s.now + time.Second)
	s.hold(s.leader)
	term := s.leader.core.Status().Term
	s.leader.crash(false)
	s.until(func() bool { return s.holder.leads() || s.third.leads() })
	if terms := s.holder.core.Status().Term - term; terms != 1 {
		t.Errorf("the election took %d terms", terms)
	}
}
