package sharding

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// sweepEvery is how often the manager checks whether the backend servers need a sweep. The pause after a
	// failed sweep doubles from that to sweepRetry.
	sweepEvery = time.Second
	sweepRetry = time.Minute
	// maxPostponed is how often in a row a sweep waits for the source of a migration to close, before that counts as a failure.
	maxPostponed = 30
)

// sweeper deletes, from memcached or Valkey servers, the records of shards that have moved to other controllers. A
// server that does not evict would keep these records for ever.
type sweeper struct {
	done     atomic.Bool   // no shard has moved away since the last sweep
	deleting chan struct{} // capacity 1: held from the check that a shard is not here until its record is deleted
}

// await waits for a deletion in flight, which may concern a shard that was just added to Manager.replicas.
func (s *sweeper) await() {
	s.deleting <- struct{}{}
	<-s.deleting
}

// sweep runs a sweep after the start, because shards may have moved while this controller was down, and after each
// move. It returns when the manager closes.
func (mgr *Manager) sweep() {
	retry, postponed := sweepEvery, 0
	for pause := sweepEvery; sleep.For(mgr.ctx, pause); {
		pause = sweepEvery
		if mgr.Health() != nil || mgr.sweeper.done.Swap(true) {
			continue
		}
		shardMap := mgr.table().Map // a map from before the swap may lack the move that made this sweep due
		if shardMap == nil || mgr.moving(shardMap) {
			mgr.sweeper.done.Store(false)
			continue
		}
		var err error
		for name := range mgr.storage.Backends {
			err = errors.Join(err, mgr.sweepAndRelease(shardMap, name))
		}
		switch {
		case errors.Is(err, errRetiring) && postponed < maxPostponed:
			postponed++
			mgr.sweeper.done.Store(false)
		case err != nil && mgr.ctx.Err() == nil:
			mgr.env.Log.Info("records of shards that have moved away stay in the backend for now", zap.Error(err))
			mgr.sweeper.done.Store(false)
			pause, retry = retry, min(2*retry, sweepRetry)
		default:
			retry, postponed = sweepEvery, 0
		}
	}
}

// moving reports whether a live controller has a replica that was given up.
func (mgr *Manager) moving(shardMap *placement.Map) bool {
	return slices.ContainsFunc(shardMap.Shards, func(sh placement.Shard) bool {
		return slices.ContainsFunc(sh.Outgoing, func(s placement.Assignment) bool { return mgr.c.Responds(s.ID) })
	})
}

// sweepAndRelease is sweepOnce, and then gives the room of the records to the local replicas.
func (mgr *Manager) sweepAndRelease(shardMap *placement.Map, backend string) error {
	mgr.mu.Lock()
	before := mgr.unswept[backend] // replicas that close meanwhile are left to the next sweep
	mgr.mu.Unlock()
	if err := mgr.sweepOnce(shardMap, backend); err != nil {
		return err
	}
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	mgr.unswept[backend] -= before
	return nil
}

// sweepOnce deletes the records of shards that are not local from one backend. If peers share its servers, it deletes
// only the records of retired shards.
func (mgr *Manager) sweepOnce(shardMap *placement.Map, backend string) error {
	hasLeft := func(shard int, shared bool) bool {
		mgr.mu.Lock()
		defer mgr.mu.Unlock()
		if shard == 0 {
			return backend == "" && mgr.adoptedHasLeftLocked(mgr.table().Map, shared)
		}
		unused := isRetired(shardMap, shard) || !shared
		return unused && mgr.hasLeftLocked(shard, mgr.table().Map)
	}
	holdsAll := shardMap.Held(mgr.env.Config.Name) == len(shardMap.Shards)
	if mgr.storage.Backends[backend].Fleet() == nil || (holdsAll && !hasLeft(0, false)) {
		return nil
	}
	shared, err := mgr.sharesServers(shardMap, backend)
	away := func(shard int) bool { return hasLeft(shard, shared) }
	allInUse := len(shardMap.Spaces.Numbers()) == len(shardMap.Shards) && !away(0)
	if (shared && allInUse) || err != nil {
		return err
	}
	if shared && mgr.retiring(shardMap) {
		return errRetiring
	}
	return mgr.storage.Backends[backend].Sweep(mgr.ctx, markOf(shardMap), mgr.meta.Replica.Hash, away, func(shard int, stamp kvadapter.Stamp, remove func() error) error {
		mgr.sweeper.deleting <- struct{}{}
		defer func() { <-mgr.sweeper.deleting }()
		gen := mgr.admission.Gen
		if shard == 0 {
			gen-- // see resharder.prepare
		}
		if stamp.Gen != gen || !away(shard) {
			return nil
		}
		return remove()
	})
}

// hasLeftLocked reports whether this controller has no replica of a shard, and the newest map gives it none. Between two
// attempts to open a replica, only the map shows it.
func (mgr *Manager) hasLeftLocked(number int, newest *placement.Map) bool {
	if mgr.replicas[number] != nil {
		return false
	}
	isOwn := func(a placement.Assignment) bool { return a.ID == mgr.id }
	listed := number <= len(newest.Shards) && slices.ContainsFunc(newest.Shards[number-1].All(), isOwn)
	if listed {
		mgr.sweeper.done.Store(false) // if the map drops it now, no replica closes that would ask for a sweep
	}
	return !listed
}

// retiring reports whether a controller that responds still has a retired shard open, which the map does not show.
func (mgr *Manager) retiring(shardMap *placement.Map) bool {
	for _, r := range mgr.planner.reports(mgr.ctx, peers.LiveMembers(mgr.c)) {
		for number := range r.Replicas {
			if isRetired(shardMap, number) {
				return true
			}
		}
	}
	return false
}

func isRetired(shardMap *placement.Map, number int) bool {
	return number <= len(shardMap.Shards) && shardMap.Space(number) == nil
}

// These errors postpone a sweep.
var (
	errUnprobed = errors.New("it is not known yet whether peers use the same servers")
	errRetiring = errors.New("a controller has not closed the source of a migration yet")
)

// sharesServers reports whether a peer that holds shards uses servers of a backend. If so, the records of a shard that
// has moved may still be in use. Errors: errUnprobed.
func (mgr *Manager) sharesServers(shardMap *placement.Map, backend string) (shared bool, err error) {
	for _, s := range shardMap.Controllers() {
		if s.Name == mgr.env.Config.Name || shardMap.Held(s.Name) == 0 {
			continue
		}
		shares, known := mgr.storage.Sharing.With(backend, s.Name)
		if !known {
			return false, errUnprobed
		}
		shared = shared || shares
	}
	return shared || mgr.sharesWithOutgoing(shardMap, backend), nil
}

// sharesWithOutgoing reports whether a peer with an outgoing replica is known to use servers of a backend. If it is cut
// off, its records may be the only copies of its writes. No sweep waits for a probe of such a peer, which may never return.
func (mgr *Manager) sharesWithOutgoing(shardMap *placement.Map, backend string) bool {
	sharing := func(s placement.Assignment) bool {
		shares, known := mgr.storage.Sharing.With(backend, s.Name)
		return shares && known && s.Name != mgr.env.Config.Name
	}
	return slices.ContainsFunc(shardMap.Shards, func(sh placement.Shard) bool { return slices.ContainsFunc(sh.Outgoing, sharing) })
}
