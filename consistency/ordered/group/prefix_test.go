package group_test

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/replica"
)

// purge repeatedly runs a purge step on each node that acts as leader, and counts the rules that
// they propose to remove.
func (s *sim) purge(rules *int) {
	for _, n := range s.nodes {
		if n.core == nil || n.paused || !n.leads() {
			continue
		}
		p := replica.Purge{Replica: n.rep, Now: n.m.Now, Active: func() bool { return true }}
		p.Remove = func(ctx context.Context, removals []attune.Change) {
			if removals[0].Key.Text == nil {
				*rules += len(removals)
			}
			call := &attune.Call{Ctx: ctx, Done: func() {}}
			n.requests = append(n.requests, group.Request{Call: call, Kind: group.Evict, Removals: slices.Clone(removals), Deadline: s.now + opTimeout})
			n.wake(0)
		}
		if err := p.Step(context.Background()); err != nil {
			s.t.Fatal(err)
		}
	}
	if !s.stopped {
		s.after(time.Duration(s.rng.IntN(200))*time.Millisecond, func() { s.purge(rules) })
	}
}

func TestSimulationWithFlushedPrefixes(t *testing.T) {
	first, count := simSeeds(t, 8)
	for seed := first; seed < first+count; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, seed)
			s, rules := newSim(t, seed, broken{}), 0
			s.prefixes = true
			s.purge(&rules)
			if err := s.judge(); err != nil {
				t.Error(err)
			}
			if rules == 0 {
				t.Error("no rule was removed")
			}
		})
	}
}

func TestSimFlushesOfAPrefixAreOrderedWithinABatch(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, _ := s.roles(t)
	steps := []struct {
		verb attune.Verb
		key  string
		want attune.Status
	}{
		{attune.Set, "a1", attune.Stored}, {attune.Set, "a2", attune.Stored}, {attune.Set, "b", attune.Stored},
		{attune.Flush, "a", attune.Flushed},
		{attune.Incr, "a1", attune.NotFound}, {attune.Add, "b", attune.NotStored}, {attune.Add, "a3", attune.Stored},
		{attune.Flush, "a", attune.Flushed},
		{attune.Touch, "a3", attune.NotFound}, {attune.Add, "a1", attune.Stored},
	}
	var ops []attune.Op
	for _, step := range steps {
		ops = append(ops, leader.op(step.verb, step.key, "1"))
	}
	call := leader.submit(group.Write, 0, ops...)
	s.run(s.now + time.Second)
	for i, step := range steps {
		if got := call.Res[i].Status; got != step.want {
			t.Errorf("step %d, %+v: status %d", i, step, got)
		}
	}
	for _, n := range s.nodes {
		for text, want := range map[string]bool{"a1": true, "a2": false, "a3": false, "b": true} {
			if got := n.rep.Peek(n.key(text), false).Version != 0; got != want {
				t.Errorf("%s has %s: %v", n.name(), text, got)
			}
		}
	}
}
