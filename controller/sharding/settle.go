package sharding

import (
	"context"
	"errors"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// settleTimeout is how long a resharding or a migration waits to begin, so that a script's previous step does not fail
// it. Short moves often follow a migration, to balance the replicas. And a controller that has restarted may be ready
// before gossip tells its peers: an announcement that was lost is repeated within 2 s.
const settleTimeout = 3 * time.Second

// The reasons to refuse a change that may end by themselves.
var (
	errShardsMoving   = cluster.CodeUnsettled.NewError("shards are moving, or lack copies: retry when attune show shards has all of them serving")
	errMembersChanged = cluster.CodeUnsettled.NewError("a controller has joined, left or restarted")
	errAllMustRun     = cluster.CodeUnsettled.NewError("all controllers must run")
)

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
