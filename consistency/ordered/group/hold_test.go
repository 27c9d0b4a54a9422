package group_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/ordered/group"
)

// costs are means for one write.
type costs struct {
	messages float64 // the frames of one turn to one peer count as one, as they share a system call
	timers   float64 // how often the members must set their timers, by the rule of the engine's loop
	latency  time.Duration
}

// measure has the writers take turns at random, with a mean interval between two writes.
func (s vouchSim) measure(writers []*simNode, interval time.Duration) costs {
	const writes = 500
	type send struct {
		from, to uint64
		at       time.Duration
	}
	sends := make(map[send]bool)
	s.tap = func(f *simFrame) bool {
		sends[send{f.From, f.to.id, s.now}] = true
		return true
	}
	timers := 0
	for _, n := range s.nodes {
		var alarm time.Duration
		n.observe = func(rd *group.Ready) {
			if alarm <= s.now || s.now+rd.Wait < alarm {
				alarm = s.now + rd.Wait
				timers++
			}
		}
	}
	var waited time.Duration
	stored := 0
	for i := range writes {
		began := s.now
		writers[s.rng.IntN(len(writers))].do(simInput{verb: attune.Set, key: strconv.Itoa(i), value: "v"}, func(out simOutput) {
			if out.status == attune.Stored {
				stored++
				waited += s.now - began
			}
		})
		s.run(s.now + time.Duration(s.rng.ExpFloat64()*float64(interval)))
	}
	s.run(s.now + 2*group.HoldDelay)
	if stored != writes {
		s.t.Errorf("%d of %d writes are stored", stored, writes)
	}
	return costs{float64(len(sends)) / writes, float64(timers) / writes, waited / writes}
}

// A write takes one round trip wherever it arrives, and the held messages of many writes share a frame and a timer.
func TestSimCostOfWrites(t *testing.T) {
	for _, load := range []struct {
		writers  int // the followers come first
		interval time.Duration
		most     costs
	}{
		{1, 2 * time.Millisecond, costs{2.9, 1, 600 * time.Microsecond}},
		{1, 200 * time.Microsecond, costs{1.9, 0.15, 600 * time.Microsecond}},
		{3, 2 * time.Millisecond, costs{2.7, 1.2, 600 * time.Microsecond}},
		{3, 200 * time.Microsecond, costs{2.2, 0.15, 600 * time.Microsecond}},
	} {
		s := newVouchSim(t, broken{}, false)
		got := s.measure([]*simNode{s.writer, s.third, s.leader}[:load.writers], load.interval)
		t.Logf("%d writers, a write every %v: %+v", load.writers, load.interval, got)
		if got.messages > load.most.messages || got.timers > load.most.timers || got.latency > load.most.latency {
			t.Errorf("that exceeds %+v", load.most)
		}
	}
}

// An acknowledgement is held only if the other follower sends one. Otherwise the leader's replica would lag until the next tick.
func TestSimLeaderDoesNotLagBehindAHeldAcknowledgement(t *testing.T) {
	for name, third := range map[string]func(vouchSim){
		"is down":       func(s vouchSim) { s.isolate(s.third) },
		"is overloaded": func(s vouchSim) { s.third.full = true }, // it may still be the one that confirms the leader's reads
		"writes, too":   func(s vouchSim) { s.set(s.third, "v") },
	} {
		s := newVouchSim(t, broken{}, false)
		for i := range 5 { // at different times between two ticks
			s.leader.paused = true // so that all writes are in one entry
			third(s)
			s.set(s.writer, "v")
			s.leader.paused = false
			s.leader.wake(0)
			s.run(s.now + group.HoldDelay + oneTrip)
			if noticed := i > 0; noticed && s.leader.m.Applied() != s.writer.m.Applied() {
				t.Errorf("the third member %s, and the leader lacks write %d", name, i)
			}
			s.run(s.now + group.TickEvery*11/10)
		}
	}
}
