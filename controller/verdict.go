package controller

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/health"
	"github.com/attunekv/attune/internal/wire"
)

// troublesTimeout is how long a peer may take to name its troubles.
const troublesTimeout = time.Second

// into returns a function that adds statistics to s.
func into(s *health.State) func(string, any) {
	return func(name string, value any) { s.Add(name, fmt.Sprint(value)) }
}

// ownTroubles handles wire.CallTroubles.
func (n *Node) ownTroubles(context.Context, struct{}) ([]health.Trouble, error) {
	if !n.env.Opened.Load() || n.env.Draining.Load() {
		return nil, nil // its state as a member shows that
	}
	var s health.State
	n.attuneStats(into(&s))
	return s.OwnTroubles(), nil
}

// troubleStats emits `stats troubles`, for which it asks all controllers. It leaves out those that do not respond: they
// have failed, or run an earlier release.
func (n *Node) troubleStats(emit func(string, any)) error {
	ctx, cancel := context.WithTimeout(n.env.Ctx, troublesTimeout)
	defer cancel()
	var all []health.Trouble
	if c := n.env.Cluster.Load(); c == nil {
		all, _ = n.ownTroubles(ctx, struct{}{})
	} else {
		members := peers.LiveMembers(c)
		responses, _ := peers.CallAll(ctx, c, members, wire.CallTroubles, n.ownTroubles, struct{}{})
		for _, m := range members {
			all = append(all, responses[m.ID]...)
		}
	}
	for i, trouble := range all {
		emit(fmt.Sprint("trouble_", i+1), trouble)
	}
	return nil
}

// verdict judges the cluster as attune show does. It may wait a second for peers.
func (n *Node) verdict() health.Verdict {
	if !n.env.Opened.Load() {
		return health.Verdict{Status: env.ErrOpening.Error()}
	}
	var s, others health.State
	var asking sync.WaitGroup
	asking.Go(func() { _ = n.troubleStats(into(&others)) })
	n.attuneStats(into(&s))
	_ = n.shardStats(into(&s)) // a missing map shows in the health
	asking.Wait()
	s.Troubles = others.Troubles
	s.Diagnose()
	return s.Verdict
}
