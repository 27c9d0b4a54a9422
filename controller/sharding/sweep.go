package sharding

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/wire"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// sweepEvery is how often the manager checks whether the backend servers need a sweep, and sweepRetry is how long
	// it waits after a failed sweep.
	sweepEvery = time.Second
	sweepRetry = time.Minute
	// probes is the number of records written to detect shared servers: enough to reach every server.
	probes = 64
)

// sweeper deletes, from memcached or Valkey servers, the records of shards that have moved to other controllers. A
// server that does not evict would keep these records for ever.
type sweeper struct {
	done     atomic.Bool // no shard has moved away since the last sweep
	deleting sync.Mutex  // held from the check that a shard is not here until its record is deleted
}

// await waits for a deletion in flight, which may concern a shard that was just added to Manager.replicas.
func (s *sweeper) await() {
	s.deleting.Lock()
	defer s.deleting.Unlock()
}

// sweep runs a sweep after the start, because shards may have moved while this controller was down, and after each
// move. It returns when the manager closes.
func (mgr *Manager) sweep() {
	for pause := sweepEvery; env.Sleep(mgr.ctx, pause); {
		pause = sweepEvery
		shardMap := mgr.table().Map
		if shardMap == nil || mgr.Health() != nil || mgr.moving(shardMap) || mgr.sweeper.done.Swap(true) {
			continue
		}
		var err error
		for name := range mgr.storage.Backends {
			err = errors.Join(err, mgr.sweepOnce(shardMap, name))
		}
		if err != nil && mgr.ctx.Err() == nil {
			mgr.env.Log.Info("records of shards that have moved away stay in the backend for now", zap.Error(err))
			mgr.sweeper.done.Store(false)
			pause = sweepRetry
		}
	}
}

// moving reports whether a live controller has a replica that was given up.
func (mgr *Manager) moving(shardMap *placement.Map) bool {
	return slices.ContainsFunc(shardMap.Shards, func(sh placement.Shard) bool {
		return slices.ContainsFunc(sh.Outgoing, func(s placement.Assignment) bool { return mgr.c.Responds(s.ID) })
	})
}

// sweepOnce deletes the records of shards that are not local from one backend. If peers share its servers, it deletes
// only the records of retired shards.
func (mgr *Manager) sweepOnce(shardMap *placement.Map, backend string) error {
	if mgr.storage.Backends[backend].Fleet() == nil || shardMap.Held(mgr.env.Config.Name) == len(shardMap.Shards) {
		return nil
	}
	shared, err := mgr.sharesServers(shardMap, backend)
	if (shared && len(shardMap.Spaces.Numbers()) == len(shardMap.Shards)) || err != nil {
		return err
	}
	away := func(shard int) bool {
		mgr.mu.Lock()
		defer mgr.mu.Unlock()
		retired := shard <= len(shardMap.Shards) && shardMap.Space(shard) == nil
		unused := retired || !shared
		return shard > 0 && mgr.replicas[shard] == nil && unused
	}
	return mgr.storage.Backends[backend].Sweep(mgr.ctx, mgr.meta.Replica.Hash, away, func(shard int, stamp kvadapter.Stamp, remove func() error) error {
		mgr.sweeper.deleting.Lock()
		defer mgr.sweeper.deleting.Unlock()
		if stamp.Gen != mgr.admission.Gen || !away(shard) {
			return nil
		}
		return remove()
	})
}

// sharesServers reports whether a peer can read records that this controller writes to a backend. If so, the records of
// a shard that has moved may still be in use. Comparing addresses would not work: 127.0.0.1 is a different server on
// each machine, and one server can have many names.
func (mgr *Manager) sharesServers(shardMap *placement.Map, backend string) (bool, error) {
	ctx, cancel := context.WithTimeout(mgr.ctx, sweepRetry)
	defer cancel()
	nonce := rand.Uint64()
	for i := range probes {
		w := kvadapter.Write{Key: mgr.probeKey(nonce, i), Keep: sweepRetry}
		if err := w.To(ctx, mgr.storage.Backends[backend].Fleet()); err != nil {
			return false, err
		}
		defer mgr.storage.Backends[backend].Fleet().Delete(ctx, w.Key) // if the delete fails, the record expires
	}
	var others []cluster.Member
	for _, s := range shardMap.Controllers() {
		if s.ID != mgr.id && shardMap.Held(s.Name) > 0 {
			others = append(others, cluster.Member{Name: s.Name, ID: s.ID})
		}
	}
	found, err := peers.CallAll(ctx, mgr.c, others, wire.CallProbe, mgr.serveProbe, nonce)
	return slices.Contains(slices.Collect(maps.Values(found)), true), err
}

func (mgr *Manager) probeKey(nonce uint64, i int) attune.Key {
	return mgr.meta.Key(fmt.Sprintf("attune-probe-%x-%d", nonce, i))
}

// serveProbe reports whether the servers of this controller have a probe record that sharesServers wrote with nonce.
func (mgr *Manager) serveProbe(ctx context.Context, nonce uint64) (bool, error) {
	for _, b := range mgr.storage.Backends {
		for i := 0; b.Fleet() != nil && i < probes; i++ {
			if _, err := b.Fleet().Get(ctx, mgr.probeKey(nonce, i), nil); !errors.Is(err, kvadapter.ErrNotFound) {
				return true, err
			}
		}
	}
	return false, nil
}
