package gossip

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/replica"
)

// reclaim has a durable store forget what is not in the index any more.
func (e *Engine) reclaim() {
	for {
		err := e.replica.Reclaim(e.ctx, e.core.journaled)
		if e.ctx.Err() != nil {
			return
		}
		e.log.Warn("cleanup of the backend failed; retrying", zap.Error(err))
		select {
		case <-time.After(reclaimRetry):
		case <-e.stop:
			return
		}
	}
}

// fill gets a newcomer the bytes of what it took over, if its store keeps them: what
// is not in a log travels without. Those that cannot be had are fetched when they are
// asked for.
func (e *Engine) fill() {
	if e.o.Shard != nil && !e.replica.Immediate() {
		e.fillShard()
		return
	}
	if !e.replica.Durable() || e.returned {
		return
	}
	for _, m := range e.others() {
		n, err := e.receiveBytes(m.ID)
		if err == nil {
			e.log.Info("fetched the values", zap.String("from", m.Name), zap.Int64("records", n))
			return
		}
		e.log.Warn("values could not be fetched from a controller", zap.String("from", m.Name), zap.Error(err))
	}
}

// fillShard is fill for one of several shards. Its source may leave as soon as this replica serves, so a
// newcomer tries until it has the values, or no peer serves any more.
func (e *Engine) fillShard() {
	for {
		var failed error
		for _, p := range e.Status().Peers {
			if !p.Ready {
				continue
			}
			if failed = e.filler.Pass(e.ctx, cluster.Member{Name: p.Name, ID: p.ID}); failed == nil && e.replica.Durable() {
				failed = e.replica.Sync(e.ctx)
			}
			if failed == nil {
				return
			}
			e.log.Warn("values could not be fetched from a controller", zap.String("from", p.Name), zap.Error(failed))
		}
		if failed == nil || e.returned {
			return
		}
		select {
		case <-time.After(enterEvery):
		case <-e.ctx.Done():
			return
		}
	}
}

func (e *Engine) receiveBytes(id uint64) (int64, error) {
	r, err := e.cluster.Stream(e.ctx, id, streamBytes, nil)
	if err != nil {
		return 0, err
	}
	defer r.Close()
	n, err := e.replica.Import(e.ctx, r)
	return n, errors.Join(err, e.replica.Sync(e.ctx))
}

// onItsWay is for how long what another controller has may not be here.
const onItsWay = 500 * time.Millisecond

// recoverTries is how often a key may change while its bytes are looked for.
const recoverTries = 5

// recover is Recover in a cluster. What this controller evicts is gone on all, so it
// does only if all of them said that they do not have the bytes.
func (e *Engine) recover(ctx context.Context, key attune.Key, lost attune.Item) (attune.Item, error) {
	began := time.Now()
	for tries := 0; tries < recoverTries; tries++ {
		a, err := e.fetcher.Fetch(ctx, key, lost)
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
		case a.Overtaken && time.Since(began) < onItsWay:
			tries-- // what is there instead comes here, too
			select {
			case <-time.After(time.Millisecond):
			case <-ctx.Done():
				return attune.Item{}, context.Cause(ctx)
			}
		case !gone:
			return attune.Item{}, err // it may be in the store here
		case a.Sure:
			if e.core.evict(key.Hash, it.Version) {
				e.fetcher.Evicted()
				return attune.Item{}, nil
			}
		case e.complete():
			return absent(it), repair.ErrSilent // gossip will tell whether the silent member is alive
		default:
			return absent(it), nil
		}
		lost = it
	}
	return attune.Item{}, replica.ErrBusy
}

// absent is an item that counts as missing, but has a version: a write that is decided on it
// replaces exactly that version, and a read is a miss.
func absent(it attune.Item) attune.Item { return attune.Item{Version: it.Version, Expires: 1} }

// everybody is the other live members; all reports whether no further member can have the data,
// as every absent one has left or was expelled.
func (e *Engine) everybody() (ms []cluster.Member, all bool) {
	members := e.cluster.Members()
	ms = ranked(members)
	known, expect := len(ms), 0
	e.core.mu.Lock()
	defer e.core.mu.Unlock()
	for _, m := range members {
		switch {
		case m.Self:
			known, expect = known+1, m.Expect
		case m.Left:
			known++
		case !m.Alive && m.Cluster == e.cluster.Cluster().Hash() && !e.core.gc.expelled[m.ID]:
			return ms, false
		}
	}
	// One that was cut off when it started has not heard of the others.
	return ms, known >= expect
}

func (e *Engine) complete() bool {
	_, all := e.everybody()
	return all
}

// heardOfAll tells what a replica has heard of.
type heardOfAll struct{ r *replica.Replica }

var _ repair.Progress = heardOfAll{}

// Begun is 0: there is no one order.
func (heardOfAll) Begun() uint64 { return 0 }

// Behind reports whether a version of a key may be still to come.
func (h heardOfAll) Behind(_ uint64, key attune.Key, v attune.Version) bool {
	return !passed(h.r, key.Hash, replica.MarkOf(v, false))
}

// passed reports whether a key's entry is m or newer, or m would be refused.
func passed(r *replica.Replica, key attune.KeyHash, m replica.Mark) bool {
	return m == 0 || m.Version() <= max(r.Floor(), r.Collected()) || !m.Newer(r.MarkOf(key))
}

// awaitEvery is how often values are fetched that did not arrive with the changes that name them,
// and awaitLanes how many at a time.
const (
	awaitEvery = time.Second
	awaitLanes = 16
)

// fetchAwaited gets the values that this controller should have in memory and does not: see
// [replica.Replica.Awaited]. Without it they would be lost with the last peer that has them.
func (e *Engine) fetchAwaited() {
	keys := e.replica.Awaited()
	var wait sync.WaitGroup
	for lane := range min(awaitLanes, len(keys)) {
		wait.Go(func() {
			for i := lane; i < len(keys) && e.ctx.Err() == nil; i += awaitLanes {
				it, err := e.replica.Get(e.ctx, keys[i], nil, false)
				if !errors.Is(err, replica.ErrGone) {
					continue // it has arrived, or is gone
				}
				if a, err := e.fetcher.Fetch(e.ctx, keys[i], it); err != nil || a.Value == nil && !a.Sure {
					e.replica.Await(keys[i])
				}
			}
		})
	}
	wait.Wait()
}

// keepComplete calls fetchAwaited until e is closed.
func (e *Engine) keepComplete() {
	tick := time.NewTicker(awaitEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			e.fetchAwaited()
		case <-e.stop:
			return
		}
	}
}
