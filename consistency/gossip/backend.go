package gossip

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/owner"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/replica"
)

// reclaim deletes the records of a durable backend that the index does not refer to.
func (e *Engine) reclaim() { e.replica.Reclaim(e.ctx, e.log, e.core.Journaled) }

// backfill fetches the values that a joining member needs before it serves.
func (e *Engine) backfill() {
	a := repair.Arrival{Reconciled: true, Returned: e.returned, Sharded: e.o.Shard != nil, Stream: wire.StreamBytes, Sources: e.sources}
	_ = e.backfiller.Fill(e.ctx, a) // it fails only during Close
}

// sources is [repair.Arrival.Sources]. With shards, a controller that is ready may still be copying this one.
func (e *Engine) sources() (ready []cluster.Member) {
	if e.o.Shard == nil {
		return e.others()
	}
	for _, p := range e.core.Status().Peers {
		if p.Ready {
			ready = append(ready, cluster.Member{Name: p.Name, ID: p.ID})
		}
	}
	return ready
}

// keepFilled runs the backfill once the initial sync is complete.
func (e *Engine) keepFilled() {
	select {
	case <-e.ready:
		e.backfiller.Run(e.ctx, e.reachesAllValues, e.removeAll)
	case <-e.ctx.Done():
	}
}

// repairLag is the replication lag that read repair waits for.
const repairLag = 500 * time.Millisecond

// patientAbove is the op-timeout above which read repair asks silent peers again. With less, a quick miss is worth more.
const patientAbove = 2 * time.Second

// recoverTries is how often a key may change during read repair.
const recoverTries = 5

// readRepair is recoverItem in a cluster. An eviction applies on all controllers, so it
// evicts only if all peers respond that they lack the bytes, or a majority decides: see [repair.Fetcher.FetchAmong].
func (e *Engine) readRepair(ctx context.Context, key attune.Key, lost attune.Item) (attune.Item, error) {
	began, fetch := time.Now(), e.fetcher.FetchAmong
	if deadline, bounded := ctx.Deadline(); !bounded || deadline.Sub(began) > patientAbove {
		fetch = e.fetcher.FetchPatiently
	}
	for tries := 0; tries < recoverTries; tries++ {
		live, away := e.census()
		a, err := fetch(ctx, key, lost, 1+len(live)+away)
		if err != nil {
			return attune.Item{}, err
		}
		if a.Value != nil {
			lost.Value = a.Value
			return lost, nil
		}
		it, err := e.replica.Get(ctx, key, nil, false)
		missing, gone := repair.Missing(err)
		switch {
		case !missing:
			return it, err
		case it.Stored != lost.Stored: // it was written meanwhile
		case a.Overtaken && time.Since(began) < repairLag:
			tries-- // the newer version is being replicated
			if !sleep(ctx, time.Millisecond) {
				return attune.Item{}, context.Cause(ctx)
			}
		case !gone:
			return attune.Item{}, err // the local backend may have it
		case a.Sure:
			e.fetcher.Evicted(key.Hash, it.Version)
			if e.core.Evict(attune.Key{Hash: key.Hash}, it.Version) {
				return attune.Item{}, nil
			}
		case e.allPeersLive():
			return e.miss(key, it), repair.ErrSilent // membership gossip will detect whether the silent member is alive
		default:
			return e.miss(key, it), nil
		}
		lost = it
	}
	return attune.Item{}, replica.ErrBusy
}

// absent is an item that counts as missing, but has a version: a write that is decided on it
// replaces exactly that version, and a read is a miss.
func absent(it attune.Item) attune.Item { return attune.Item{Version: it.Version, Expires: 1} }

// livePeers returns the other live members. all reports whether no further member can have the data, because every
// absent member has left or was expelled.
func (e *Engine) livePeers() (ms []cluster.Member, all bool) {
	ms, away := e.census()
	return ms, away == 0
}

// census returns the other live members, and the number of absent ones that can have data.
func (e *Engine) census() (live []cluster.Member, away int) {
	members := e.cluster.Members()
	live = ranked(members)
	known, expect := len(live), 0
	for _, m := range members {
		switch {
		case m.Self:
			known, expect = known+1, m.Expect
		case m.Left:
			known++
		case !m.Alive && m.Cluster == e.cluster.Cluster().Hash() && !e.core.Expelled(m.ID):
			away++
		}
	}
	// A member partitioned since its start does not know all peers.
	return live, max(away, expect-known)
}

// reachesAllValues reports whether items may be evicted in the background because no live member has their values.
// Members that have left may return with their servers, so a minority evicts nothing.
func (e *Engine) reachesAllValues() bool {
	live, all := e.livePeers()
	isMajority := func(m cluster.Member) bool { return m.Self && 2*(len(live)+1) > m.Expect }
	return all && slices.ContainsFunc(e.cluster.Members(), isMajority)
}

// allPeersLive reports whether every member that can have data is alive.
func (e *Engine) allPeersLive() bool {
	_, all := e.livePeers()
	return all
}

// keyProgress reports a replica's progress per key.
type keyProgress struct{ r *replica.Replica }

var _ repair.Progress = keyProgress{}

// Begun returns 0, as changes have no total order.
func (keyProgress) Begun() uint64 { return 0 }

// Behind reports whether version v of a key may still arrive at this replica.
func (p keyProgress) Behind(_ uint64, key attune.Key, v attune.Version) bool {
	return !owner.Passed(p.r, key.Hash, replica.MarkOf(v, false))
}

// awaitEvery is the interval at which values are fetched that did not arrive with their changes. awaitWorkers is how
// many are fetched at a time.
const (
	awaitEvery   = time.Second
	awaitWorkers = 16
)

// fetchAwaited fetches the values that this controller should have but lacks: see
// [replica.Replica.Awaited]. Otherwise they would be lost with the last peer that has them.
func (e *Engine) fetchAwaited() {
	keys := e.replica.Awaited()
	var wait sync.WaitGroup
	for worker := range min(awaitWorkers, len(keys)) {
		wait.Go(func() {
			for i := worker; i < len(keys) && e.ctx.Err() == nil; i += awaitWorkers {
				it, err := e.replica.Get(e.ctx, keys[i], nil, false)
				if !errors.Is(err, replica.ErrGone) {
					continue // the value has arrived, or the item no longer exists
				}
				if a, err := e.fetcher.Fetch(e.ctx, keys[i], it); err != nil || (a.Value == nil && !a.Sure) {
					e.replica.Await(keys[i])
				}
			}
		})
	}
	wait.Wait()
}
