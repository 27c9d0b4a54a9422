package sharding

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/protonum"
)

// settleTimeout is how long a resharding or a migration waits to begin, so that a script's previous step does not fail
// it. Short moves often follow a migration, to balance the replicas. And a controller that has restarted may be ready
// before gossip tells its peers: an announcement that was lost is repeated within 2 s.
const settleTimeout = 3 * time.Second

// The reasons to refuse a change that may end by themselves.
var (
	errShardsMoving   = cluster.CodeUnsettled.NewError("shards are moving, or lack copies: retry when attune show shards has all of them serving")
	errMembersChanged = cluster.CodeUnsettled.NewError("a controller has joined, left or restarted")
	errNotUpgraded    = cluster.CodeUnsettled.NewError("this change needs the new release on all controllers")
	errAllMustRun     = cluster.CodeUnsettled.NewError("all controllers must run")
)

// checkUpgraded returns an error if a live controller lacks a step of the protocol.
func checkUpgraded(c *cluster.Cluster, needed protonum.Number) error {
	for _, m := range c.Members() {
		if m.Alive && m.Protocol < needed {
			return fmt.Errorf("%s runs an earlier release: %w", m.Name, errNotUpgraded)
		}
	}
	return nil
}

// unsettled reports whether err has one of these reasons, here or at a peer.
func unsettled(err error) bool { return errors.Is(err, cluster.CodeUnsettled) }

// settle calls try until it returns true, settleTimeout has passed, or ctx ends.
func settle(ctx context.Context, try func() (settled bool)) {
	for began := time.Now(); !try(); {
		if time.Since(began) >= settleTimeout || !sleep.For(ctx, decideEvery) {
			return
		}
	}
}
