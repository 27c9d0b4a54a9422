package group_test

import (
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/ordered/group"
)

// With a third of all messages lost and the leader killed, a new leader is elected soon, both
// survivors serve writes and reads, and the restarted member catches up soon.
func TestSimLossAndAKilledLeader(t *testing.T) {
	var pauses, returns []time.Duration
	failed, done := 0, 0
	for seed := range uint64(12) {
		cryptotest.SetGlobalRandom(t, seed)
		s := newSim(t, seed, broken{})
		leader, _ := s.roles(t)
		s.drop = 0.33
		var longest time.Duration
		for _, n := range s.nodes {
			if n == leader {
				continue
			}
			last := s.now
			var ask func(read bool)
			ask = func(read bool) {
				n.do(simInput{verb: attune.Incr, key: "k1", read: read}, func(out simOutput) {
					if out.unknown || out.refused {
						failed++
					} else {
						done++
						longest, last = max(longest, s.now-last), s.now
					}
					s.after(5*time.Millisecond, func() { ask(!read) })
				})
			}
			ask(true)
		}
		s.run(s.now + time.Second)
		leader.crash(true)
		s.run(s.now + 10*time.Second)
		leader.boot(false)
		back := s.now
		for !s.whole() && s.now < back+time.Minute {
			s.run(s.now + 100*time.Millisecond)
		}
		pauses, returns = append(pauses, longest), append(returns, s.now-back)
	}
	if slices.Max(pauses) > 5*time.Second || slices.Max(returns) > 5*time.Second || failed > done/10 {
		t.Errorf("pauses %v, returns %v, %d of %d failed", pauses, returns, failed, failed+done)
	}
}

// Over a slow connection appends are late, not lost: copies of them would take all of its bandwidth.
func TestSimSlowConnection(t *testing.T) {
	for _, size := range []int{50_000, 500_000} {
		cryptotest.SetGlobalRandom(t, 1)
		s := newSim(t, 1, broken{})
		leader, other := s.roles(t)
		s.perByte, leader.busy = 4*time.Microsecond, make(map[uint64]time.Duration)
		each := time.Duration(size) * s.perByte
		for range 20 {
			if size > group.RepeatBytes { // only Raft repeats these, while it probes
				leader.core.PeerDown(other.id, cluster.Log)
			}
			leader.do(simInput{verb: attune.Set, key: "k", value: strings.Repeat("v", size)}, func(simOutput) {})
			s.run(s.now + 3*each)
		}
		if backlog := leader.busy[other.id] - s.now; backlog > each {
			t.Errorf("values of %d bytes take a third of the bandwidth, and leave a backlog of %v", size, backlog)
		}
	}
}
