package sharding

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// This file closes and deletes the replicas that the map has given to other controllers.

const (
	// retireAfter is how long a replica stays open for requests in flight after clients stop using
	// it.
	retireAfter = 500 * time.Millisecond
	// handoverRound is how long a replica waits for its successors before it reads them from the map again.
	handoverRound = 2 * time.Second
)

// retire closes a reassigned replica once its successors have all of its data, and deletes it. A replica that the map
// does not list any more is closed at once, and its files are left to cleanUp.
func (mgr *Manager) retire(rep *localReplica) {
	complete := mgr.await(rep, mgr.handedOver)
	if complete {
		mgr.mu.Lock()
		rep.on(successorsServe)
		mgr.mu.Unlock()
	}
	if !sleep.For(mgr.ctx, mgr.gracePeriod(rep)) {
		return
	}
	if complete {
		complete = mgr.await(rep, mgr.leftGroup)
	}
	if mgr.ctx.Err() != nil || (!complete && mgr.reinstate(rep)) {
		return
	}
	used := rep.sh.Replica.Room.UsedShare()
	err := rep.sh.Close()
	if complete {
		err = errors.Join(err, mgr.storage.removeShard(rep.number))
	}
	mgr.env.Log.Info("closed a replica whose keys have moved", zap.Int("shard", rep.number), zap.Error(err))
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	delete(mgr.replicas, rep.number)
	mgr.past.add(rep.sh)
	mgr.changed, mgr.cleaned[rep.number] = true, complete
	mgr.unswept[rep.backend] += used
	mgr.sweeper.done.Store(false)
}

// gracePeriod returns how long a replica stays open for requests in flight. No client has used the target of a migration
// that has failed, and its memory may be needed at once.
func (mgr *Manager) gracePeriod(rep *localReplica) time.Duration {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	return rep.grace
}

// handedOver reports whether the successors of a reassigned replica serve. At causal and eventual they must
// also have all of its changes: it may have acknowledged writes while it was cut off from them.
func (mgr *Manager) handedOver(rep *localReplica) bool {
	successors, complete := mgr.successors(rep.number)
	g, gossips := rep.sh.Gossiping()
	if !complete || !gossips {
		return complete
	}
	return mgr.heldBy(g, slices.Sorted(maps.Keys(successors)))
}

// heldBy reports whether some replicas acknowledge all changes of g within handoverRound.
func (mgr *Manager) heldBy(g consistency.Gossiping, ids []uint64) bool {
	ctx, cancel := context.WithTimeout(mgr.ctx, handoverRound)
	defer cancel()
	return g.AwaitHeldBy(ctx, ids) == nil
}

// valuePasser is an engine of either kind.
type valuePasser interface {
	PassValues(ctx context.Context, members []uint64) error
}

// passedValues reports whether one of the successors of a replica has all its values, or an operator has given
// them up. If it gossips, all must have its last changes.
func (mgr *Manager) passedValues(rep *localReplica) bool {
	successors, complete := mgr.successors(rep.number)
	ids := slices.Sorted(maps.Keys(successors))
	if g, gossips := rep.sh.Gossiping(); !complete || (gossips && !mgr.heldBy(g, ids)) {
		return false
	}
	err := rep.sh.Leaver.(valuePasser).PassValues(mgr.ctx, ids)
	if err != nil && mgr.givesUpValues.Load() {
		mgr.env.Log.Warn("giving up a replica on request, although no other has confirmed that it has its values", zap.Int("shard", rep.number), zap.Error(err))
		return true
	}
	if err != nil && sleep.For(mgr.ctx, handoverRound) {
		mgr.env.Log.Warn("a replica that has moved is kept until another has its values", zap.Int("shard", rep.number), zap.Error(err))
	}
	return err == nil
}

// leftGroup withdraws a replica that clients no longer use from its group, and reports whether the replica may be
// deleted.
func (mgr *Manager) leftGroup(rep *localReplica) bool {
	if g, ok := rep.sh.Gossiping(); ok {
		g.Resign()
		return mgr.passedValues(rep)
	}
	if !rep.sh.Replica.Values.Forgets() { // every member has the values of its log
		return mgr.withdrew(rep)
	}
	// A former member deletes its files when its controller stops, so the values are passed before the withdrawal. The
	// second pass is for those that were written meanwhile.
	return mgr.passedValues(rep) && mgr.withdrew(rep) && mgr.passedValues(rep)
}

// withdrew asks a Raft group to remove a replica, and reports whether that is no member any more.
func (mgr *Manager) withdrew(rep *localReplica) bool {
	ctx, cancel := context.WithTimeout(mgr.ctx, handoverRound)
	defer cancel()
	if rep.sh.Group.Withdraw(ctx) == nil {
		return true
	}
	// If the group has removed the replica while it was down, the replica is not notified. So check the successors'
	// member lists.
	successors, complete := mgr.successors(rep.number)
	for _, r := range successors {
		complete = complete && !slices.Contains(r.Members, rep.id())
	}
	return complete
}

// await polls until holds returns true for an outgoing replica. It returns false if the replica is no longer outgoing,
// or if the manager is closed.
func (mgr *Manager) await(rep *localReplica, holds func(*localReplica) bool) bool {
	for mgr.outgoing(rep) {
		if holds(rep) {
			return true
		}
		if !sleep.For(mgr.ctx, decideEvery) {
			break
		}
	}
	return false
}

// outgoing reports whether the map lists a replica as given up.
func (mgr *Manager) outgoing(rep *localReplica) bool {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	return rep.outgoing()
}

// reinstate reports whether a reassigned replica has its assignment again, as the survivor of its shard. If so, it
// cancels the retirement, and clients use the replica again.
func (mgr *Manager) reinstate(rep *localReplica) bool {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	rep.on(handoverEnded)
	return rep.tenure == kept
}

// cleanUp removes the files of a shard that was reassigned while this controller was down, once the
// successor has caught up.
func (mgr *Manager) cleanUp(number int) {
	if _, err := os.Stat(mgr.storage.layout.shardDir(number)); err != nil {
		return
	}
	for {
		if _, complete := mgr.successors(number); complete {
			break
		}
		if !sleep.For(mgr.ctx, decideEvery) {
			return
		}
	}
	mgr.mu.Lock()
	free := mgr.replicas[number] == nil && !mgr.removing[number]
	if free {
		mgr.removing[number] = true
	}
	mgr.mu.Unlock()
	if !free {
		return
	}
	err := mgr.storage.removeShard(number)
	mgr.env.Log.Info("removed the files of a shard that others hold now", zap.Int("shard", number), zap.Error(err))
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	delete(mgr.removing, number)
}

// successors returns the reports of the assigned replicas of a shard that serve, by replica id. complete is true if all
// assigned replicas on live controllers serve and at least one does. It is also true if the shard is retired.
func (mgr *Manager) successors(number int) (serving map[uint64]status.ReplicaReport, complete bool) {
	mgr.mu.Lock() // wait until the reconcile that started the caller has published its map
	assignments := mgr.table().Map.Shards[number-1].Assignments
	mgr.mu.Unlock()
	members := slices.DeleteFunc(peers.LiveMembers(mgr.c), func(m members.Member) bool {
		return !slices.ContainsFunc(assignments, func(s placement.Assignment) bool { return s.ID == m.ID })
	})
	reports := mgr.planner.reports(mgr.ctx, members)
	serving = make(map[uint64]status.ReplicaReport)
	for _, s := range assignments {
		r, answers := reports[s.ID]
		switch m, ok := mgr.c.Member(s.ID); {
		case r.Exiting: // an exiting controller counts as gone
		case answers && r.Of(number, s.Incarnation).State == placement.Serving:
			serving[replicaID(s)] = r.Of(number, s.Incarnation)
		case ok && m.Alive:
			return nil, false
		}
	}
	return serving, len(serving) > 0 || len(assignments) == 0 // a retired shard has no assignments
}
