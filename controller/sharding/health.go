package sharding

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/shard"
)

// This file decides whether a controller with several shards is ready.

// announce advertises whether this controller serves clients.
func (mgr *Manager) announce() {
	err := mgr.health()
	mgr.wasReady = mgr.wasReady || err == nil
	if mgr.wasReady || mgr.servesWithoutQuorum() {
		select {
		case <-mgr.ready:
		default:
			close(mgr.ready)
		}
	}
	if mgr.live.Load() {
		mgr.c.SetReady(err == nil && !mgr.env.Draining.Load())
	}
}

// servesWithoutQuorum reports whether a starting controller has waited for a quorum in vain, and serves a shard that needs
// none. It accepts clients then, like one that is cut off while it runs. mgr.mu is held.
func (mgr *Manager) servesWithoutQuorum() bool {
	if mgr.table().Map == nil || mgr.meta.Group.Status().Leaderless < startTimeout {
		return false
	}
	for sh := range mgr.table().Serving() {
		if sh.Gossips() {
			return true
		}
	}
	return false
}

// mayServe reports whether the map is recent enough for a replica to serve. At causal and eventual, a map from disk
// suffices. mgr.mu is held.
func (mgr *Manager) mayServe(sh *shard.Shard) bool { return mgr.checked || sh.Gossips() }

// health returns why this controller is not ready, or nil. mgr.mu is held.
func (mgr *Manager) health() error {
	shardMap := mgr.table().Map
	if shardMap == nil || mgr.refused != nil {
		return ErrNoMap
	}
	if !mgr.checked && !slices.ContainsFunc(shardMap.Spaces, func(s placement.Space) bool { return s.Gossips() }) {
		return ErrNoMap
	}
	if !mgr.wasReady {
		if err := mgr.starting(shardMap); err != nil {
			return err
		}
	}
	return mgr.reach(shardMap)
}

// reach returns an error if commands fail here for more than half of the shards, or for any shard while this controller
// is partitioned from the majority. On the majority side a few failing shards must not count: all controllers would be
// unready at once, and the clients behind a load balancer would lose the other shards as well.
func (mgr *Manager) reach(shardMap *placement.Map) error {
	bad, err := mgr.unserved(shardMap)
	if err == nil {
		return nil
	}
	apart := mgr.meta.Group.Status().Leaderless > unreachableAfter
	if apart || 2*bad > len(shardMap.Spaces.Numbers()) {
		return err
	}
	return nil
}

// unserved returns the number of shards whose commands fail here and, if there are any, an error that says so.
func (mgr *Manager) unserved(shardMap *placement.Map) (bad int, err error) {
	members := mgr.membersByID()
	numbers := shardMap.Spaces.Numbers()
	var why error
	for _, number := range numbers {
		if err := mgr.reachShard(shardMap, number, members); err != nil {
			bad++
			why = fmt.Errorf("shard %d: %w", number, err)
		}
	}
	if bad == 0 {
		return 0, nil
	}
	if advice := mgr.advice(); advice != "" {
		why = errors.New(advice)
	}
	return bad, fmt.Errorf("%d of the %d shards are not served: %w", bad, len(numbers), why)
}

// withKeyspaces adds to err the keyspaces that have a shard whose commands fail here.
func (mgr *Manager) withKeyspaces(shardMap *placement.Map, err error) error {
	members := mgr.membersByID()
	fails := func(number int) bool { return mgr.reachShard(shardMap, number, members) != nil }
	var names []string
	for _, space := range shardMap.Spaces.Distinct() {
		if slices.ContainsFunc(shardMap.Spaces.NumbersOf(space.Prefix), fails) {
			names = append(names, strconv.Quote(space.Prefix))
		}
	}
	switch len(names) {
	case 0:
		return err
	case 1:
		return fmt.Errorf("keyspace %s fails: %w", names[0], err)
	}
	return fmt.Errorf("keyspaces %s fail: %w", strings.Join(names, ", "), err)
}

func (mgr *Manager) membersByID() map[uint64]members.Member {
	members := make(map[uint64]members.Member)
	for _, m := range mgr.c.Members() {
		members[m.ID] = m
	}
	return members
}

// reaches reports whether m is a peer that responds. Alive alone is not enough: on a controller that is cut off, gossip
// slows down its probes.
func (mgr *Manager) reaches(m members.Member) bool {
	return m.Alive && !m.Self && mgr.c.Silence(m.ID) < cluster.LongSilence
}

// reachShard returns why the commands for a shard fail here, or nil. It uses only local knowledge, and asks no peer.
func (mgr *Manager) reachShard(shardMap *placement.Map, number int, members map[uint64]members.Member) error {
	if sh := mgr.table().Here(number); sh != nil {
		return sh.Engine.Health()
	}
	sh := &shardMap.Shards[number-1]
	alive, voters := 0, 0
	for n, s := range sh.All() {
		m := members[s.ID]
		exited := m.Left && !s.Durable // the replica has left its Raft group, too
		if n < len(sh.Assignments) && !exited {
			voters++
		}
		if mgr.reaches(m) {
			alive++
		}
	}
	if alive == 0 || (!shardMap.Space(number).Gossips() && 2*alive <= voters) {
		return errors.New("too few of its holders can be reached")
	}
	return nil
}

// starting returns an error until all replicas of a starting controller serve. After startTimeout, half of them
// suffice.
func (mgr *Manager) starting(shardMap *placement.Map) error {
	if err := mgr.refilling(shardMap); err != nil {
		return err
	}
	all, bad := 0, 0
	var why error
	for i := range shardMap.Shards {
		if shardMap.Spaces.OfShard(i+1) == nil || !slices.ContainsFunc(shardMap.Shards[i].Assignments, func(s placement.Assignment) bool { return s.ID == mgr.id }) {
			continue
		}
		all++
		err := errors.New("not open yet")
		if rep := mgr.replicas[i+1]; rep != nil && rep.sh != nil && mgr.mayServe(rep.sh) {
			err = rep.sh.Health()
			if rep.joining() {
				continue // the replica is being filled, and its commands are forwarded meanwhile
			}
		}
		if err != nil {
			bad++
			why = fmt.Errorf("shard %d: %w", i+1, err)
		}
	}
	if bad == 0 || (2*bad <= all && time.Since(mgr.env.Started) > startTimeout) {
		return nil
	}
	return fmt.Errorf("%d of the %d shards here are not served: %w", bad, all, why)
}

// refilling returns an error during the state transfer to a controller that restarted without its data, because a
// rolling restart proceeds as soon as this controller is ready. A shard whose other replicas are lost must not block
// startup, so the error ends after startTimeout without progress.
func (mgr *Manager) refilling(shardMap *placement.Map) error {
	lacks, progress := shardMap.Held(mgr.env.Config.Name), int64(0)
	for _, rep := range mgr.replicas {
		if rep.served() && !rep.reassigned() {
			lacks--
		} else if rep.sh != nil {
			progress += rep.sh.Replica.Room.Usage() + rep.sh.Replica.Index.Received()
		}
	}
	progress += int64(lacks)
	if progress != mgr.refilled {
		mgr.refilled, mgr.refilledAt = progress, time.Now()
	}
	if lacks > 0 && time.Since(mgr.refilledAt) < startTimeout {
		return fmt.Errorf("waiting for %d of its shards", lacks)
	}
	return nil
}

// Health returns why this controller is not ready, or nil. It takes mgr.mu.
func (mgr *Manager) Health() error {
	mgr.mu.Lock()
	defer mgr.mu.Unlock()
	return mgr.health()
}
