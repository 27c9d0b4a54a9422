package controller

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/internal/failure"
	"github.com/attunekv/attune/protocol"
)

// gate holds commands during the cutover of their keys to other shards. A session is inside from the
// first command of a step until it waits for its client: a client that does not read must not keep
// the gate from closing.
type gate struct {
	state   atomic.Int32 // changes under mu
	stripes stripes      // count the sessions inside

	mu      sync.Mutex
	only    *placement.Map // the state is for the keys that migrate in it; nil: for all
	waiting []func()       // the Done of held sessions
}

const (
	gateOpen      = iota
	gateHolding   // sessions wait
	gateRejecting // commands were held for too long, and are rejected
)

var (
	errResharding = failure.Cutover
	errUndecided  = errors.New("commands are rejected until it is known whether keys have changed over to other shards: bring the missing controllers back, or run attune recover --force-new-cluster")
)

// set changes the state, and wakes the held sessions to retry.
func (g *gate) set(state int32, only *placement.Map) {
	g.mu.Lock()
	waiting := g.waiting
	g.waiting, g.only = nil, only
	g.state.Store(state)
	g.mu.Unlock()
	for _, done := range waiting {
		done()
	}
}

// concerns reports whether the state applies to a command.
func (g *gate) concerns(r *protocol.Request) bool {
	return r.Kind == protocol.Op && (g.only == nil || r.Op.Verb == attune.Flush || g.only.Migrates(r.Op.Key.Text))
}

// awaitEmpty returns when all commands that passed the gate before it closed have completed.
func (g *gate) awaitEmpty(ctx context.Context) error {
	for i := range g.stripes {
		for g.stripes[i].inside.Load() > 0 {
			if !sleep(ctx, time.Millisecond) {
				return context.Cause(ctx)
			}
		}
	}
	return nil
}

// admitted reports whether the current command is already routed or executed.
func (s *session) admitted() bool {
	if s.next < s.placed {
		return s.inside || s.split != nil
	}
	return s.inside && s.shards.keeper.Load() == nil
}

// admit passes the current command through the gate and routes it. It returns false if the session
// has to wait.
func (s *session) admit() bool {
	if s.split != nil && s.split.running {
		return s.await()
	}
	if s.next < s.placed {
		s.work.ahead.reset() // the keys may be in another shard by now
	}
	s.unplace()
	// The client may have given up, and a late write would replace newer ones.
	if s.rejected = !s.work.held.IsZero() && s.conf.OpTimeout > 0 && s.turn.Sub(s.work.held) > s.conf.OpTimeout; s.rejected {
		s.exit()
		return true
	}
	if !s.inside {
		s.inside = true
		s.counts.inside.Add(1) // before loading the state: closing the gate uses the opposite order
	}
	end := s.n
	if g := &s.shards.gate; g.state.Load() != gateOpen {
		if end = s.passable(g); end == s.next {
			return s.rejected
		}
	}
	k := s.shards.keeper.Load()
	return k == nil || s.place(&k.router, end)
}

// passable returns the end of the commands that may pass. If there are none, the current one is held
// or rejected.
func (s *session) passable(g *gate) (end int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	state := g.state.Load()
	for end = s.next; end < s.n && (state == gateOpen || !g.concerns(&s.work.batch[end])); {
		end++
	}
	if end == s.next {
		s.exit()
		if s.rejected = state == gateRejecting; !s.rejected {
			s.pending, g.waiting = waitGate, append(g.waiting, s.call.Done)
			s.work.held = cmp.Or(s.work.held, s.turn)
		}
	}
	return end
}

// exit leaves the gate that admit entered.
func (s *session) exit() {
	if s.inside {
		s.inside = false
		s.counts.inside.Add(-1)
	}
}
