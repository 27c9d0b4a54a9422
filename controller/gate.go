package controller

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// gate holds the commands of a controller with one shard while the cluster changes over to several.
// A session is inside from its first command of a step until it waits for its client: one that does
// not read must not keep the gate from closing.
type gate struct {
	state atomic.Int32 // changes under mu

	mu      sync.Mutex
	waiting []func() // the Done of held sessions
}

const (
	gateOpen      = iota
	gateHolding   // sessions wait
	gateRejecting // they have waited too long
	gatePassed    // there are several shards
)

var errResharding = errors.New("not executed: the cluster is changing over to several shards; retry")

// set changes the state, and has the held sessions try again.
func (g *gate) set(state int32) {
	g.mu.Lock()
	waiting := g.waiting
	g.waiting = nil
	g.state.Store(state)
	g.mu.Unlock()
	for _, done := range waiting {
		done()
	}
}

// closeGate holds further commands, and returns when those in progress have their results.
func (n *Node) closeGate(ctx context.Context) error {
	n.gate.set(gateHolding)
	for i := range n.stripes {
		for n.stripes[i].inside.Load() > 0 {
			if !sleep(ctx, time.Millisecond) {
				return context.Cause(ctx)
			}
		}
	}
	return nil
}

// admit finds out who executes the current command. It returns false if the session has to wait.
func (s *session) admit() bool {
	g := &s.node.gate
	s.rejected = false
	for {
		if k := s.node.keeper.Load(); k != nil {
			return s.place(k)
		}
		s.counts.inside.Add(1) // before the look at the state: closeGate does it the other way round
		if s.inside = g.state.Load() == gateOpen; s.inside {
			return true
		}
		s.counts.inside.Add(-1)
		g.mu.Lock()
		state := g.state.Load()
		if state == gateHolding {
			s.asked, g.waiting = askedGate, append(g.waiting, s.call.Done)
		}
		g.mu.Unlock()
		if s.rejected = state == gateRejecting; s.rejected || state == gateHolding {
			return s.rejected
		}
	}
}

// exit ends what admit began with one shard.
func (s *session) exit() {
	if s.inside {
		s.inside = false
		s.counts.inside.Add(-1)
	}
}
