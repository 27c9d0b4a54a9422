package sharding

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/route"
)

// common holds the dependencies that a Manager shares with its migrations and copiers.
type common struct {
	env     *env.Env
	ctx     context.Context // ends when the manager closes
	c       *cluster.Cluster
	id      uint64 // of this controller
	router  *route.Router
	gate    *route.Gate
	storage *shardStorage
}

// table returns the routing table that the manager has published last.
func (mgr *common) table() *route.Table { return mgr.router.Table() }

// numbers returns the numbers of the shards that have keys.
func (mgr *common) numbers() []int {
	if shardMap := mgr.table().Map; shardMap != nil {
		return shardMap.Spaces.Numbers()
	}
	return nil
}

// servesAll reports whether the routing table has every replica that the map assigns to this controller.
func (mgr *common) servesAll() bool {
	table, serving := mgr.table(), 0
	for range table.Serving() {
		serving++
	}
	return table.Map != nil && serving >= table.Map.Held(mgr.env.Config.Name)
}

// sync calls Sync on the local replicas of a keyspace. It also fails if a replica of this controller is not served.
func (mgr *common) sync(ctx context.Context, s *placement.Space) error {
	errs := make([]error, s.ShardCount())
	var syncing sync.WaitGroup
	for i, sh := range mgr.table().Local[s.First:][:s.ShardCount()] {
		if sh != nil {
			syncing.Go(func() { errs[i] = sh.SyncWithin(ctx, holdTimeout(mgr.env)) })
		}
	}
	syncing.Wait()
	if !mgr.servesAll() {
		return errors.New("a shard is not served")
	}
	return errors.Join(errs...)
}

// holdTimeout returns how long a cutover holds commands before it is aborted. A cutover waits for the commands in
// progress and makes writes of its own, so it gets at least the time of one command.
func holdTimeout(e *env.Env) time.Duration {
	return cmp.Or(e.Config.Hooks.HoldTimeout, max(3*time.Second, e.InUse().OpTimeout))
}

// heldTooLong returns the error of a cutover that has exceeded its holdTimeout.
func heldTooLong(timeout time.Duration) error {
	return fmt.Errorf("the last step took longer than %v: retry at a quieter time, or raise op-timeout above that on all controllers", timeout)
}
