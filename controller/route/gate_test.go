package route

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
)

// commands is a Pipeline.
type commands []*attune.Op

func (c commands) OpAt(i int) (*attune.Op, bool) { return c[i], true }

func TestGateHoldsUntilItOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewGate()
		first, second := g.NewPass(0), g.NewPass(9)
		pipeline := commands{nil, {Verb: attune.Get}}
		continued := 0
		enter := func(p *Pass, from int) (int, GateState) { return p.Enter(pipeline, from, 2, func() { continued++ }) }
		if end, state := enter(&first, 0); end != 2 || state != GateOpen {
			t.Fatalf("an open gate admits up to %d, state %d", end, state)
		}

		g.Set(GateHolding, nil)
		if end, _ := enter(&second, 0); end != 1 {
			t.Errorf("a closed gate admits up to %d, want only the command without an op", end)
		}
		if _, state := enter(&second, 1); state != GateHolding || second.Inside() {
			t.Errorf("an op is not held outside: state %d", state)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if g.AwaitEmpty(ctx) == nil {
			t.Error("the gate is empty while a connection is inside")
		}
		first.Exit()
		if err := g.AwaitEmpty(t.Context()); err != nil || continued != 0 {
			t.Errorf("%v, and %d connections have continued", err, continued)
		}

		g.Set(GateRejecting, nil)
		if _, state := enter(&second, 1); state != GateRejecting || continued != 1 {
			t.Errorf("state %d, and %d connections have continued", state, continued)
		}
		g.Set(GateOpen, nil)
		if continued != 1 {
			t.Error("a rejected connection is continued")
		}
	})
}
