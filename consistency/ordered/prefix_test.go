package ordered

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

// purge repeatedly runs a purge step on each node that acts as leader, and counts the rules that
// they propose to remove.
func (s *sim) purge(rules *int) {
	for _, n := range s.nodes {
		if n.core == nil || n.paused || !n.core.leads() {
			continue
		}
		p := replica.Purge{Replica: n.rep, Now: n.core.clock.Load, Active: func() bool { return true }}
		p.Remove = func(ctx context.Context, removals []attune.Change) {
			if removals[0].Key.Text == nil {
				*rules += len(removals)
			}
			in := purgeCall(&attune.Call{Ctx: ctx, Done: func() {}}, removals)
			in.deadline = s.now + opTimeout
			n.in.calls = append(n.in.calls, in)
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
			if err := s.judge(t, seed); err != nil {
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
	key := func(text string) attune.Key {
		return attune.Key{Text: []byte(text), Hash: leader.rep.Hash([]byte(text))}
	}
	call := &attune.Call{Res: make([]attune.Result, len(steps)), Done: func() {}}
	for _, step := range steps {
		call.Ops = append(call.Ops, attune.Op{Verb: step.verb, Key: key(step.key), Value: []byte("1")})
	}
	leader.in.calls = append(leader.in.calls, localCall{call: call})
	s.run(s.now + time.Second)
	for i, step := range steps {
		if got := call.Res[i].Status; got != step.want {
			t.Errorf("step %d, %+v: status %d", i, step, got)
		}
	}
	for _, n := range s.nodes {
		for text, want := range map[string]bool{"a1": true, "a2": false, "a3": false, "b": true} {
			if got := n.rep.Peek(key(text), false).Version != 0; got != want {
				t.Errorf("%s has %s: %v", n.name(), text, got)
			}
		}
	}
	if n := len(leader.core.lead.prefixes); n != 0 {
		t.Errorf("%d flushes are still pending", n)
	}
}

func TestSimALeaderThatKnowsAnOlderReleaseRejectsAPrefix(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, other := s.roles(t)
	leader.core.mayFlushPrefix = func() error { return errors.New("older release") }
	call := &attune.Call{Ops: []attune.Op{{Verb: attune.Flush, Key: attune.Key{Text: []byte("a")}}}, Res: make([]attune.Result, 1), Done: func() {}}
	other.in.calls = append(other.in.calls, localCall{call: call})
	s.run(s.now + time.Second)
	if res := call.Res[0]; res.Status != attune.Failed || res.Err.Error() != "older release" || leader.rep.HasPrefixes() {
		t.Errorf("got %+v", res)
	}
}
