package sharding

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// A controller without a data directory loses its replicas when it exits. So it first reports that it is stopping, and
// then requests the reports of its peers. If several controllers stop at the same time, at least the last one sees that
// the others are stopping too. If no remaining controller has a replica of a shard, the planner moves a replica to one
// of them, while this controller goes on serving.
//
// Meanwhile the map may drop the replica that this controller relies on, and that replica would then hand over to this
// controller. So the controller reports that it is exiting before it requests reports for the last time, and a dropped
// replica reports that it is leaving before it checks its successors. At least one of the two sees the flag of the
// other, and keeps the data.

// handoverPatience is how long a stopping controller waits without progress.
const handoverPatience = 10 * time.Second

// handOverLastCopies returns when each shard here is served by a controller that does not stop, or when all
// controllers stop. An error names the shards whose items may be lost.
func (mgr *Manager) handOverLastCopies(ctx context.Context) error {
	mgr.stopping.Store(true)
	watchdog, logged := repair.NewWatchdog[[2]int64](handoverPatience), false
	for {
		reports := mgr.planner.reports(ctx, peers.LiveMembers(mgr.c))
		last, copied := mgr.lastCopies(reports)
		if mgr.allStop(reports) {
			loss.ReportLastCopy(mgr.env.Log, mgr.itemsOf(last))
			return nil
		}
		wasExiting := mgr.exiting.Swap(len(last) == 0)
		if len(last) == 0 && wasExiting {
			return nil
		}
		if len(last) == 0 {
			continue // the reports must be newer than the flag
		}
		why := cmp.Or(watchdog.Check([2]int64{int64(len(last)), copied}), mgr.cannotMove(last, reports))
		if why == nil && !logged {
			logged = true
			mgr.env.Log.Info("handing over the last copy of shards before the stop", zap.Ints("shards", last))
		}
		if why == nil && !sleep.For(ctx, reconcileEvery) {
			why = context.Cause(ctx)
		}
		if why != nil {
			return mgr.lossOf(last, why)
		}
	}
}

// lastCopies returns the local shards that are served by no controller that keeps running. copied changes while such
// controllers receive these shards.
func (mgr *Manager) lastCopies(reports map[uint64]status.Report) (shards []int, copied int64) {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	shardMap := mgr.table().Map
	for _, number := range slices.Sorted(maps.Keys(mgr.replicas)) {
		if rep := mgr.replicas[number]; !rep.isCopy() || shardMap.Spaces.OfShard(number) == nil {
			continue
		}
		served, progress := false, int64(0)
		for _, s := range shardMap.Shards[number-1].Assignments {
			if r := reports[s.ID]; !r.Stopping && !r.Of(number, s.Incarnation).Leaves {
				served = served || r.Of(number, s.Incarnation).State == placement.Serving
				progress += r.Of(number, s.Incarnation).Bytes + r.Of(number, s.Incarnation).Received
			}
		}
		if !served {
			shards, copied = append(shards, number), copied+progress
		}
	}
	return shards, copied
}

// itemsOf counts the items of the local replicas of some shards.
func (mgr *Manager) itemsOf(shards []int) (items int) {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	for _, number := range shards {
		if rep := mgr.replicas[number]; rep != nil && rep.sh != nil {
			items += rep.sh.Replica.Len()
		}
	}
	return items
}

// allStop reports whether the whole cluster is being stopped.
func (mgr *Manager) allStop(reports map[uint64]status.Report) bool {
	return !mgr.c.HasNewcomer() && !slices.ContainsFunc(mgr.c.Members(), func(m members.Member) bool {
		return m.Cluster == mgr.c.Hash() && !m.Left && !m.Self && !reports[m.ID].Stopping
	})
}

// cannotMove returns why the replica of none of some shards can move to a peer, or nil.
func (mgr *Manager) cannotMove(shards []int, reports map[uint64]status.Report) error {
	stays := func(m members.Member) bool { return !m.Self && !reports[m.ID].Stopping }
	if !slices.ContainsFunc(peers.LiveMembers(mgr.c), stays) && !mgr.c.HasNewcomer() {
		return errors.New("no controller that stays can be reached")
	}
	if mgr.meta.Group.Status().Leaderless > noQuorumAfter {
		return errors.New("the map of shards has no quorum")
	}
	if !slices.ContainsFunc(shards, func(number int) bool { return !lacksRoom(mgr.table().Map, number, reports) }) {
		return errors.New("no controller has room for them, and eviction is none")
	}
	return nil
}

// lossOf returns an error that names the shards that were not handed over and have items. It returns nil if all are
// empty.
func (mgr *Manager) lossOf(shards []int, why error) error {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	shards = slices.DeleteFunc(shards, func(number int) bool {
		rep := mgr.replicas[number]
		return rep == nil || rep.sh == nil || rep.sh.Replica.Len() == 0
	})
	if len(shards) == 0 {
		return nil
	}
	return fmt.Errorf("shards %v were not handed over, and their items are lost unless an unreachable controller has them: %w", shards, why)
}
