package sharding

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/peers"
)

// This file closes and deletes the replicas that the map has given to other controllers.

const (
	// retireAfter is how long a replica stays open for requests in flight after clients stop using
	// it.
	retireAfter = 500 * time.Millisecond
	// handoverRound is how long a replica waits for its successors before it looks which they are now.
	handoverRound = 2 * time.Second
)

// retire closes a reassigned replica once its successors have all of its data, and deletes it. One that the
// map does not list any more is closed at once, and its files are left to cleanUp.
func (k *Manager) retire(h *localReplica) {
	complete := k.await(h, k.handedOver)
	if complete {
		k.mu.Lock()
		h.retired = true
		k.mu.Unlock()
	}
	if !env.Sleep(k.ctx, retireAfter) {
		return
	}
	if complete {
		complete = k.await(h, k.leftGroup)
	}
	if k.ctx.Err() != nil || !complete && k.kept(h) {
		return
	}
	err := h.sh.Close()
	if complete {
		err = errors.Join(err, k.storage.removeShard(h.number))
	}
	k.env.Log.Info("closed a replica whose keys have moved", zap.Int("shard", h.number), zap.Error(err))
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.replicas, h.number)
	k.past.Add(h.sh.Replica.Stats().Counters())
	k.changed, k.cleaned[h.number] = true, complete
	k.sweeper.done.Store(false)
}

// handedOver reports whether the successors of a reassigned replica serve. At causal and eventual they must
// also have all of its changes: it may have acknowledged writes while it was cut off from them.
func (k *Manager) handedOver(h *localReplica) bool {
	successors, complete := k.successors(h.number)
	g, gossips := h.sh.Gossiping()
	if !complete || !gossips {
		return complete
	}
	ctx, cancel := context.WithTimeout(k.ctx, handoverRound)
	defer cancel()
	return g.AwaitHeldBy(ctx, slices.Collect(maps.Keys(successors))) == nil
}

// leftGroup makes the group independent of a replica that clients do not use any more, and reports whether it
// may be deleted.
func (k *Manager) leftGroup(h *localReplica) bool {
	if g, ok := h.sh.Gossiping(); ok {
		g.Resign()
		return k.handedOver(h) // with its last writes
	}
	ctx, cancel := context.WithTimeout(k.ctx, handoverRound)
	defer cancel()
	if h.sh.Group.Withdraw(ctx) == nil {
		return true
	}
	// If its peers have removed it while it was down, they do not tell it so.
	successors, complete := k.successors(h.number)
	id := cluster.ReplicaID(h.assignment.ID, h.assignment.Life)
	for _, r := range successors {
		complete = complete && !slices.Contains(r.Members, id)
	}
	return complete
}

// await waits until a condition of an outgoing replica holds. It returns false if the replica is not outgoing
// any more, or the keeper is closed.
func (k *Manager) await(h *localReplica, holds func(*localReplica) bool) bool {
	for k.outgoing(h) {
		if holds(h) {
			return true
		}
		if !env.Sleep(k.ctx, decideEvery) {
			break
		}
	}
	return false
}

// outgoing reports whether the map lists a replica as given up.
func (k *Manager) outgoing(h *localReplica) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return h.listed && h.reassigned
}

// kept reports whether a reassigned replica has its seat again, as the survivor of its shard. Then clients use
// it again.
func (k *Manager) kept(h *localReplica) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	h.closing, h.retired = h.reassigned, h.reassigned
	return !h.reassigned
}

// cleanUp removes the files of a shard that was reassigned while this controller was down, once the
// successor has caught up.
func (k *Manager) cleanUp(number int) {
	if _, err := os.Stat(k.storage.layout.shardDir(number)); err != nil {
		return
	}
	for {
		if _, complete := k.successors(number); complete {
			break
		}
		if !env.Sleep(k.ctx, decideEvery) {
			return
		}
	}
	k.mu.Lock()
	free := k.replicas[number] == nil
	if free {
		k.replicas[number] = &localReplica{number: number} // so that it is not opened meanwhile
	}
	k.mu.Unlock()
	if !free {
		return
	}
	err := k.storage.removeShard(number)
	k.env.Log.Info("removed the files of a shard that others hold now", zap.Int("shard", number), zap.Error(err))
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.replicas, number)
}

// successors returns the reports of the assigned replicas of a shard that serve, by id. complete means that all on live
// controllers do, and that there is one.
func (k *Manager) successors(number int) (serving map[uint64]replicaReport, complete bool) {
	k.mu.Lock() // the reconcile that started the caller publishes its map first
	seats := k.table().Map.Shards[number-1].Seats
	k.mu.Unlock()
	members := slices.DeleteFunc(peers.LiveMembers(k.c), func(m cluster.Member) bool {
		return !slices.ContainsFunc(seats, func(s placement.Seat) bool { return s.ID == m.ID })
	})
	reports := k.planner.reports(k.ctx, members)
	serving = make(map[uint64]replicaReport)
	for _, s := range seats {
		r, answers := reports[s.ID]
		switch m, ok := k.c.Member(s.ID); {
		case answers && r.of(number, s).State == placement.Serving:
			serving[cluster.ReplicaID(s.ID, s.Life)] = r.of(number, s)
		case ok && m.Alive:
			return nil, false
		}
	}
	return serving, len(serving) > 0 || len(seats) == 0 // retired
}
