package controller

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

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

// askAll joins the responses of all live controllers to a call; own is the local handler. The error names those that did
// not respond: they have failed, or run an earlier release.
func askAll[T any](n *Node, kind byte, own func(context.Context, struct{}) ([]T, error)) (all []T, err error) {
	ctx, cancel := context.WithTimeout(n.env.Ctx, troublesTimeout)
	defer cancel()
	c := n.env.Cluster.Load()
	if c == nil {
		return own(ctx, struct{}{})
	}
	members := peers.LiveMembers(c)
	responses, err := peers.CallAll(ctx, c, members, kind, own, struct{}{})
	for _, m := range members {
		all = append(all, responses[m.ID]...)
	}
	return all, err
}

// troubleStats emits `stats troubles`: the troubles and the rooms of all controllers that respond.
func (n *Node) troubleStats(emit func(string, any)) error {
	var rooms []health.Room
	var asking sync.WaitGroup
	asking.Go(func() { rooms, _ = askAll(n, wire.CallRooms, n.ownRooms) })
	troubles, _ := askAll(n, wire.CallTroubles, n.ownTroubles)
	asking.Wait()
	for i, trouble := range troubles {
		emit(fmt.Sprint("trouble_", i+1), trouble)
	}
	for i, r := range rooms {
		text, err := json.Marshal(r)
		if err != nil {
			return err
		}
		emit(fmt.Sprint("room_", i+1), string(text))
	}
	return nil
}

// verdict judges the cluster as attune show does. It may wait a second for peers.
func (n *Node) verdict() health.Verdict {
	if !n.env.Opened.Load() {
		return health.Starting(n.env.Config.Name, n.openingError().Error())
	}
	var s, others health.State
	var asking sync.WaitGroup
	asking.Go(func() { _ = n.troubleStats(into(&others)) })
	n.attuneStats(into(&s))
	_ = n.shardStats(into(&s)) // a missing map shows in the health
	asking.Wait()
	s.Troubles, s.Rooms = others.Troubles, others.Rooms
	s.Diagnose()
	return s.Verdict
}
