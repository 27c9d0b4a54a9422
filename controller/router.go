package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/placement"
)

// router sends commands to the replica of their shard, here or on a peer, and executes those that peers
// forward (remote.go). The keeper sets its routes.
type router struct {
	env    *env
	ctx    context.Context // ends when the keeper closes
	c      *cluster.Cluster
	id     uint64 // of this controller
	routes atomic.Pointer[routes]

	peers      holderStates
	unbounded  olderPeers     // that reject bounded requests
	forwarding sync.WaitGroup // requests to peers
	executing  atomic.Int64   // requests of peers
}

// olderPeers are the peers that have recently turned out to run an earlier release. The zero value has none.
type olderPeers struct {
	found sync.Map // time.Time, by id
}

// upgradeCheck is the time after which such a peer may have been upgraded.
const upgradeCheck = time.Minute

func (o *olderPeers) add(id uint64) { o.found.Store(id, time.Now()) }

func (o *olderPeers) has(id uint64) bool {
	found, ok := o.found.Load(id)
	return ok && time.Since(found.(time.Time)) < upgradeCheck
}

// numbers returns the numbers of the shards that have keys.
func (rt *router) numbers() []int {
	if plan := rt.routes.Load().plan; plan != nil {
		return plan.Spaces.Numbers()
	}
	return nil
}

// servesAll reports whether commands reach every replica that the map gives this controller.
func (rt *router) servesAll() bool {
	routes, serving := rt.routes.Load(), 0
	for _, sh := range routes.local {
		if sh != nil {
			serving++
		}
	}
	return routes.plan != nil && serving >= routes.plan.Held(rt.env.cfg.Name)
}

// sync is shard.sync of the replicas of a keyspace that are here.
func (rt *router) sync(ctx context.Context, s *placement.Space) error {
	routes := rt.routes.Load()
	errs := make([]error, s.Shards)
	var syncing sync.WaitGroup
	for i, sh := range routes.local[s.First:][:s.Shards] {
		if sh != nil {
			syncing.Go(func() { errs[i] = sh.sync(ctx) })
		}
	}
	syncing.Wait()
	if !rt.servesAll() {
		return errors.New("a shard is not served")
	}
	return errors.Join(errs...)
}

// executeAll executes writes of different keys, and returns an error if one fails. A flush and
// versionKey go to every shard.
func (rt *router) executeAll(ctx context.Context, to *placement.Space, ops []attune.Op) error {
	patient := *rt.env.inUse()
	patient.OpTimeout = copyTimeout
	again := make(chan struct{}, 1)
	sp := newSplit(func() { again <- struct{}{} })
	newest := make(map[int]*part)
	for i := range ops {
		first, last := to.First, to.First+to.Shards-1
		if ops[i].Verb != attune.Flush && string(ops[i].Key.Text) != versionKey {
			first = rt.routes.Load().numberIn(to, &ops[i].Key)
			last = first
		}
		for number := first; number <= last; number++ {
			if p := newest[number]; p == nil || len(p.ops) == batchSize {
				newest[number] = rt.newPart(number, position{}, sp.answered)
				newest[number].conf = &patient
				sp.parts = append(sp.parts, newest[number])
			}
			newest[number].add(&ops[i], readRule{})
		}
	}
	rt.send(sp)
	if err := sp.wait(ctx, again); err != nil {
		return err
	}
	defer sp.release()
	for _, p := range sp.parts {
		for _, res := range p.results {
			if !res.Status.Changed() && res.Status != attune.NotFound {
				return fmt.Errorf("shard %d: %w", p.number, cmp.Or(res.Err, errors.New("an item exceeds max-item-size, the memory of its shard, or what the backend takes")))
			}
		}
	}
	return nil
}
