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
	// sweepEvery is how often the keeper checks whether its servers need a sweep, and sweepRetry how long
	// it waits after one has failed.
	sweepEvery = time.Second
	sweepRetry = time.Minute
	// probes is the number of records written to detect shared servers: enough to reach every server.
	probes = 64
)

// sweeper deletes the records of shards that have moved away from memcached or Valkey servers. One
// that does not evict would keep them for ever.
type sweeper struct {
	done     atomic.Bool // no shard has moved away since the last sweep
	deleting sync.Mutex  // held from the check that a shard is not here until its record is deleted
}

// await waits for a deletion in flight, which may concern a shard that was just added to held.
func (s *sweeper) await() {
	s.deleting.Lock()
	defer s.deleting.Unlock()
}

// sweep sweeps after the start, as shards may have moved meanwhile, and after each move.
func (k *Manager) sweep() {
	for pause := sweepEvery; env.Sleep(k.ctx, pause); {
		pause = sweepEvery
		plan := k.table().Map
		if plan == nil || k.Health() != nil || k.moving(plan) || k.sweeper.done.Swap(true) {
			continue
		}
		var err error
		for name := range k.storage.Backends {
			err = errors.Join(err, k.sweepOnce(plan, name))
		}
		if err != nil && k.ctx.Err() == nil {
			k.env.Log.Info("records of shards that have moved away stay in the backend for now", zap.Error(err))
			k.sweeper.done.Store(false)
			pause = sweepRetry
		}
	}
}

// moving reports whether a live controller has a replica that was given up.
func (k *Manager) moving(plan *placement.Map) bool {
	return slices.ContainsFunc(plan.Shards, func(sh placement.Shard) bool {
		return slices.ContainsFunc(sh.Before, func(s placement.Seat) bool { return k.c.Responds(s.ID) })
	})
}

func (k *Manager) sweepOnce(plan *placement.Map, backend string) error {
	if k.storage.Backends[backend].Fleet() == nil || plan.Held(k.env.Config.Name) == len(plan.Shards) {
		return nil
	}
	shared, err := k.sharesServers(plan, backend)
	if shared && len(plan.Spaces.Numbers()) == len(plan.Shards) || err != nil {
		return err
	}
	away := func(shard int) bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		retired := shard <= len(plan.Shards) && plan.Space(shard) == nil
		return shard > 0 && k.replicas[shard] == nil && (retired || !shared)
	}
	return k.storage.Backends[backend].Sweep(k.ctx, k.meta.Replica.Hash, away, func(shard int, stamp kvadapter.Stamp, remove func() error) error {
		k.sweeper.deleting.Lock()
		defer k.sweeper.deleting.Unlock()
		if stamp.Gen != k.admission.Gen || !away(shard) {
			return nil
		}
		return remove()
	})
}

// sharesServers reports whether a peer finds records that this controller writes: then the records of
// a shard that has moved may be in use. Addresses do not tell: 127.0.0.1 is another server on each
// machine, and one server has many names.
func (k *Manager) sharesServers(plan *placement.Map, backend string) (bool, error) {
	ctx, cancel := context.WithTimeout(k.ctx, sweepRetry)
	defer cancel()
	nonce := rand.Uint64()
	for i := range probes {
		w := kvadapter.Write{Key: k.probeKey(nonce, i), Keep: sweepRetry}
		if err := w.To(ctx, k.storage.Backends[backend].Fleet()); err != nil {
			return false, err
		}
		defer k.storage.Backends[backend].Fleet().Delete(ctx, w.Key) // else it expires
	}
	var others []cluster.Member
	for _, s := range plan.Controllers() {
		if s.ID != k.id && plan.Held(s.Name) > 0 {
			others = append(others, cluster.Member{Name: s.Name, ID: s.ID})
		}
	}
	found, err := peers.CallAll(ctx, k.c, others, wire.CallProbe, k.serveProbe, nonce)
	return slices.Contains(slices.Collect(maps.Values(found)), true), err
}

func (k *Manager) probeKey(nonce uint64, i int) attune.Key {
	return k.meta.Key(fmt.Sprintf("attune-probe-%x-%d", nonce, i))
}

// serveProbe reports whether the servers of this controller have a record of sharesServers.
func (k *Manager) serveProbe(ctx context.Context, nonce uint64) (bool, error) {
	for _, b := range k.storage.Backends {
		for i := 0; b.Fleet() != nil && i < probes; i++ {
			if _, err := b.Fleet().Get(ctx, k.probeKey(nonce, i), nil); !errors.Is(err, kvadapter.ErrNotFound) {
				return true, err
			}
		}
	}
	return false, nil
}
