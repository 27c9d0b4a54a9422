package group_test

import (
	"maps"
	"testing"
	"testing/cryptotest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/test/attunetest"
)

// In each of these ways, a lease without one of its safeguards would give a stale read.

// No replica has a write before the lease of an unreachable holder has ended, by the slowest clock that is allowed. A
// broken connection does not prove that the holder is dead.
func TestSimCommitWaitsForTheHolder(t *testing.T) {
	s := newLeaseSim(t, 3)
	s.holder.drift = maxDrift
	s.hold(s.holder)
	s.isolate(s.holder)
	s.leader.post(func() { s.leader.core.PeerDown(s.holder.id, cluster.Control) })
	applied := s.leader.m.Applied()
	s.leader.submit(group.Write, 0, s.leader.op(attune.Set, "k", "new"))
	took := s.until(func() bool { return s.leader.m.Applied() > applied })
	s.wantRound(s.holder)
	if took > simLease*12/10 {
		t.Errorf("the write took %v", took)
	}
}

func TestSimLoggedChangeNeedsARound(t *testing.T) {
	for name, in := range map[string]simInput{
		"set":            {verb: attune.Set, key: "k"},
		"delete":         {verb: attune.Delete, key: "k"},
		"flush_all":      {verb: attune.Flush},
		"flushed prefix": {verb: attune.Flush, key: "k"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newLeaseSim(t, 3)
			s.hold(s.holder)
			s.deafenWhenLogged(s.holder)
			op := s.leader.op(in.verb, in.key, "")
			if in.key == "" {
				op.Key = attune.Key{}
			}
			if took := s.write(s.leader, op); took > moment {
				t.Errorf("the write took %v", took)
			}
			s.wantRound(s.holder)
			if in.verb != attune.Flush && !s.holder.covers("other") {
				t.Error("another key needs a round, too")
			}
		})
	}
}

func TestSimLoggedEvictionNeedsARound(t *testing.T) {
	s := newLeaseSim(t, 3)
	s.hold(s.holder)
	s.deafenWhenLogged(s.holder)
	key := s.leader.key("k")
	call := s.leader.submit(group.Evict, 0)
	s.leader.requests[0].Removals = []attune.Change{{Key: attune.Key{Hash: key.Hash}, Prior: s.leader.rep.Peek(key, false).Version}}
	s.until(func() bool { return call.Err == nil })
	s.wantRound(s.holder)
}

func TestSimEntryOfAnotherKeyExpiresALeasedItem(t *testing.T) {
	s := newLeaseSim(t, 3)
	op := s.leader.op(attune.Set, "k", "brief")
	op.Exptime = 1
	s.write(s.leader, op)
	expires := s.leader.rep.Peek(op.Key, false).Expires
	s.until(func() bool { return s.leader.core.LeaderTime(s.now) > expires-20 })
	other := s.leader.op(attune.Set, "other", "v")
	s.write(s.leader, other) // so that the next entry has no sweep, which would name k
	s.hold(s.holder)
	s.deafenWhenLogged(s.holder)
	s.run(s.now + 20*time.Millisecond)
	s.write(s.leader, other)
	s.wantRound(s.holder)
	if !s.holder.covers("lasting") {
		t.Error("another key needs a round, too")
	}
}

func TestSimNewHolderNeedsEarlierEntries(t *testing.T) {
	s := newLeaseSim(t, 3)
	s.capture(func(f *simFrame) bool { return f.to == s.holder && has(pb.MsgApp)(f) })
	s.overwrite(s.leader)
	s.request(s.holder)
	s.wantRound(s.holder)
}

// A leader may announce a commit before it has applied the entry itself.
func TestSimLeaderNeedsItsEarlierEntries(t *testing.T) {
	s := newLeaseSim(t, 3)
	s.capture(has(pb.MsgAppResp))
	s.leader.submit(group.Write, 0, s.leader.op(attune.Set, "k", "new"))
	s.run(s.now + moment)
	s.request(s.leader)
	s.wantRound(s.leader)
}

func TestSimLeaseCountsFromItsRequest(t *testing.T) {
	s := newLeaseSim(t, 3)
	grants := s.capture(leaseFramesTo(s.holder))
	s.request(s.holder)
	s.isolate(s.holder)
	s.overwrite(s.leader)
	s.deliver(grants)
	s.wantRound(s.holder)
}

func TestSimDeposedLeaderGivesNoLease(t *testing.T) {
	s := newLeaseSim(t, 5)
	var majority []*simNode
	for _, n := range s.nodes {
		if n != s.leader && n != s.holder {
			majority = append(majority, n)
		}
	}
	s.tap = func(f *simFrame) bool {
		from, to := f.From == s.leader.id || f.From == s.holder.id, f.to == s.leader || f.to == s.holder
		return from == to || (f.Kind == group.FrameLease && f.to != s.third)
	}
	s.run(s.now + moment)
	s.elect(s.third, majority...)
	s.overwrite(s.third)
	for _, n := range []*simNode{s.leader, s.holder} {
		s.request(n)
		s.wantRound(n)
	}
}

func TestSimQuorumWithoutTheLeaderGivesNoLease(t *testing.T) {
	s := newLeaseSim(t, 5)
	s.cut[[2]int{s.holder.slot, s.leader.slot}] = true
	s.request(s.holder)
	s.wantRound(s.holder)
}

// A member whose setting is off behaves like one of an earlier release: it promises nothing, and waits for no member. It
// cannot win an election during a lease, nor help another member to win one.
func TestSimElectionWaitsForTheHolder(t *testing.T) {
	for name, change := range map[string]func(leaseSim) (next *simNode){
		"transfer": func(s leaseSim) *simNode {
			s.leader.post(func() { _, _, _ = s.leader.core.Transfer(s.third.name()) })
			s.until(s.third.leads)
			return s.third
		},
		"the grantor turns leases off": func(s leaseSim) *simNode {
			s.leader.setLease(0)
			return s.leader
		},
		"the grantor restarts without leases, and votes": func(s leaseSim) *simNode {
			s.restartWithoutLeases(s.leader)
			s.elect(s.third)
			return s.third
		},
		"the grantor restarts without leases, and stands": func(s leaseSim) *simNode {
			s.restartWithoutLeases(s.leader)
			s.elect(s.leader, s.third)
			return s.leader
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newLeaseSim(t, 3)
			s.third.setLease(0)
			s.hold(s.holder)
			s.isolate(s.holder)
			s.overwrite(change(s))
			s.wantRound(s.holder)
		})
	}
}

// restartWithoutLeases restarts n twice, as the first of these processes must not erase the length too early.
func (s leaseSim) restartWithoutLeases(n *simNode) {
	cut := maps.Clone(s.cut)
	defer func() { s.cut = cut }()
	s.isolate(n) // so that no peer notices, and stands for election
	n.lease = 0
	for range 2 {
		n.crash(false)
		n.restart()
		n.turning = false
		n.turn()
	}
}

func TestSimLeaseIsAsShortAsItsGrantorWants(t *testing.T) {
	s := newLeaseSim(t, 3)
	s.holder.setLease(5 * simLease)
	s.leader.setLease(5 * simLease) // it is not on disk before the next tick
	s.hold(s.holder)
	s.isolate(s.holder)
	s.restartWithoutLeases(s.leader)
	s.elect(s.third)
	s.overwrite(s.third)
	s.wantRound(s.holder)
}

func TestSimVoterGivesUpItsLease(t *testing.T) {
	s := newLeaseSim(t, 3)
	s.hold(s.holder)
	s.isolate(s.leader)
	s.elect(s.third, s.holder)
	s.run(s.now + moment)
	s.wantRound(s.holder)
}

func TestSimLateMessagesConcernNoOtherLease(t *testing.T) {
	giveBack := func(s leaseSim) {
		s.holder.setLease(0)
		s.holder.setLease(simLease)
		s.run(s.now + moment)
	}
	t.Run("grant", func(t *testing.T) {
		s := newLeaseSim(t, 3)
		grants := s.capture(leaseFramesTo(s.holder))
		s.request(s.holder)
		giveBack(s)
		s.isolate(s.holder)
		s.request(s.holder)
		s.overwrite(s.leader)
		s.deliver(grants)
		s.wantRound(s.holder)
	})
	t.Run("return", func(t *testing.T) {
		s := newLeaseSim(t, 3)
		s.hold(s.holder)
		returns := s.capture(leaseFramesTo(s.leader))
		giveBack(s)
		s.tap = nil
		s.hold(s.holder)
		s.isolate(s.holder)
		s.deliver(returns)
		s.overwrite(s.leader)
		s.wantRound(s.holder)
	})
}

// A pause is safe only if the clock of the lease goes on. The Core's own clock may stand still, as in a suspend.
func TestSimLeaseNeedsAClock(t *testing.T) {
	for _, standsStill := range []bool{false, true} {
		s := newLeaseSim(t, 3)
		s.hold(s.holder)
		s.holder.paused = true
		s.holder.lag = s.overwrite(s.leader)
		if standsStill {
			s.holder.leaseLag = s.holder.lag
		}
		if stale := s.holder.covers("k"); stale != standsStill {
			t.Errorf("the clock stands still: %v; the read is stale: %v", standsStill, stale)
		}
	}
}

func TestSimChangeOfMembersEndsLeases(t *testing.T) {
	s := newLeaseSim(t, 3)
	s.leader.post(func() { s.leader.core.Remove(s.third.id) })
	s.until(func() bool {
		changed := len(s.holder.conf().GetVoters()) == 2
		if !changed {
			s.holder.core.RequestLease()
		}
		return changed
	})
	s.wantRound(s.holder)
}

func TestSimForceWaitsForPromises(t *testing.T) {
	s := newLeaseSim(t, 2)
	s.hold(s.holder)
	s.isolate(s.holder)
	s.restartWithoutLeases(s.leader)
	s.until(func() bool { return s.leader.core.MayForce() == nil })
	s.wantRound(s.holder)
}

func TestSimulationOfLeasesWithFiveVoters(t *testing.T) {
	attunetest.Slow(t)
	first, count := simSeeds(t, 3)
	for seed := first; seed < first+count; seed++ {
		cryptotest.SetGlobalRandom(t, seed)
		s := newSimOf(t, seed, 5, broken{})
		s.varyLeases()
		if err := s.judge(); err != nil || s.leased == 0 {
			t.Errorf("seed %d, with %d local reads: %v", seed, s.leased, err)
		}
	}
}
