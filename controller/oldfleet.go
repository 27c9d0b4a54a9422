package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/controller/warmfrom"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// This file connects the setting warm-from to the parts of a node.

const (
	// oldFleetTimeout bounds the change of warm-from in a reload.
	oldFleetTimeout = time.Minute
	// oldFleetGrace is how long commands that were received before a reload can still use the former servers.
	oldFleetGrace = 10 * time.Second
)

func (n *Node) openOldFleet(ctx context.Context) error {
	if c := n.env.Cluster.Load(); c != nil {
		changed := n.noteMovesOfPeers(c)
		n.env.Background.Go(func() { n.followMovesOfPeers(c, changed) })
	}
	return n.useOldFleet(ctx, n.env.Config.WarmFrom)
}

// reloadOldFleet applies the warm-from of next, if it differs from the one in use.
func (n *Node) reloadOldFleet(next *Config) error {
	switch inUse := n.env.InUse(); {
	case next.WarmFrom == inUse.WarmFrom:
		return nil
	case next.Backend != inUse.Backend: // either can fail, and neither can be undone
		return errors.New("change backend and warm-from in separate reloads")
	case !n.Sharded() && n.shards.MovesKeys():
		return errors.New("warm-from cannot change while the cluster is being divided into shards: reload again afterwards")
	}
	return n.replaceOldFleet(next.WarmFrom)
}

// reopenOldFleet replaces an old fleet that waits, unless a reload has done so.
func (n *Node) reopenOldFleet(waiting *warmfrom.Fleet) error {
	return n.env.Update(func(c *Config) error {
		if n.old.Load() != waiting {
			return nil
		}
		return n.replaceOldFleet(c.WarmFrom)
	})
}

// replaceOldFleet applies a value of warm-from to a running node, within [env.Env.Update].
func (n *Node) replaceOldFleet(spec string) error {
	ctx, cancel := context.WithTimeout(n.env.Ctx, oldFleetTimeout)
	defer cancel()
	if err := n.useOldFleet(ctx, spec); err != nil {
		return fmt.Errorf("warm-from: %w", err)
	}
	return nil
}

// useOldFleet applies a value of warm-from, at the start or in a reload.
func (n *Node) useOldFleet(ctx context.Context, spec string) error {
	old, err := warmfrom.Open(ctx, n.env, spec, n.old.Load(), n.gate.Table().Root, n.shards.Serving, n.admin.Scan)
	if err != nil {
		return err
	}
	if !old.Waits() { // only the first one can wait, so commands have no former one to stop using
		n.server.Sessions().UseOldFleet(old)
		n.gate.Router().UseOldFleet(old)
	}
	if former := n.old.Swap(old); former != nil {
		former.Stop()
		n.env.Background.Go(func() {
			sleep.For(n.env.Ctx, oldFleetGrace)
			former.Close()
		})
	}
	if old.Waits() {
		n.env.Background.Go(func() { old.Wait(func() error { return n.reopenOldFleet(old) }) })
	}
	if old != nil {
		old.Announce()
	} else if c := n.env.Cluster.Load(); c != nil {
		c.SetMove(members.Move{})
	}
	return nil
}

func (n *Node) followMovesOfPeers(c *cluster.Cluster, changed <-chan struct{}) {
	for {
		select {
		case <-changed:
			changed = n.noteMovesOfPeers(c)
		case <-n.env.Ctx.Done():
			return
		}
	}
}

// noteMovesOfPeers tells the sessions which commands the peers pass. The result is closed when that may have changed. A failed
// peer counts only if this controller may be the one that is cut off, so that a dead one does not block a namespace.
func (n *Node) noteMovesOfPeers(c *cluster.Cluster) (changed <-chan struct{}) {
	changed = c.NextChange()
	var all []members.Move
	for _, m := range c.Members() {
		if m.Self || m.Left || m.Move == (members.Move{}) || slices.Contains(all, m.Move) {
			continue
		}
		if m.Alive || n.isInMinority() {
			all = append(all, m.Move)
		}
	}
	n.server.Sessions().SetMovesOfPeers(all)
	return changed
}
