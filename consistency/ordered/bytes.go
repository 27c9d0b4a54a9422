package ordered

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/replica"
)

// The engine is the core's env.
var _ env = (*Engine)(nil)

const hydrateRetry = 300 * time.Millisecond

func (e *Engine) send(to uint64, class cluster.Class, kind byte, body []byte) bool {
	// With many shards some append goes to each peer all the time, and frames on its connection share
	// a system call and a wakeup with it. Those of a tick keep their own connection open, whose end
	// shows that the peer has died.
	joins := e.o.Shard != nil && class != cluster.Log && e.core.now > e.core.separateUntil && len(body)+e.cluster.Backlog(to, cluster.Log) <= smallBacklog
	return joins && e.cluster.Send(to, cluster.Log, kind, body) || e.cluster.Send(to, class, kind, body)
}

// smallBacklog is how many bytes of appends another frame may have to wait for.
const smallBacklog = 32 << 10

func (e *Engine) nonce() uint64 { return disk.NewID() }

func (e *Engine) wall() int64 { return e.cluster.WallClock().UnixMilli() }

func (e *Engine) fetchIndex(m *pb.Message) {
	e.tasks.Go(func() {
		indexSnap, err := e.receiveIndex(m)
		e.post(func() { e.core.indexFetched(m, indexSnap, err) })
	})
}

func (e *Engine) receiveIndex(m *pb.Message) (*replica.Prepared, error) {
	r, err := e.stream(m.GetFrom(), streamIndex, m.GetSnapshot().GetData()[:8])
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return e.replica.Prepare(r)
}

// hydrate fetches the values that an installed snapshot lacks. An external backend may still have
// them, so it is checked first. If peers cannot list their keys because their backends fail, read
// repair fetches each value on demand.
func (e *Engine) hydrate(index uint64) {
	// The source of one of several shards may leave as soon as this replica serves.
	sharded := e.o.Shard != nil
	sources, transfer := e.sources, e.backfiller.All(streamData, nil) // unlimited: no client is served yet
	switch {
	case e.replica.Forgets():
		sources, transfer = e.peers, e.backfiller.Pass
	case sharded:
		transfer = e.backfiller.All(streamData, e.o.RepairRate)
	}
	e.tasks.Go(func() {
		for e.backfiller.Once(e.ctx, sources(), transfer) != nil {
			if e.replica.Forgets() && !sharded {
				e.log.Warn("values that the backend lacks could not be fetched in advance; each is fetched when it is read")
				break
			}
			select {
			case <-time.After(hydrateRetry):
			case <-e.ctx.Done():
				return
			}
		}
		e.post(func() { e.core.valuesReceived(index) })
	})
}

// peers returns the other live members, those with all data first.
func (e *Engine) peers() []cluster.Member {
	whole, others := splitPeers(e.cluster.Members(), e.Status().Leader)
	return append(whole, others...)
}

// sources are the members to copy all values from. One that is not ready may still be copying
// them itself, and is used only if there is no other.
func (e *Engine) sources() []cluster.Member {
	whole, others := splitPeers(e.cluster.Members(), e.Status().Leader)
	if len(whole) > 0 {
		return whole
	}
	return others
}

// splitPeers splits the other live members into those with all data (the leader, then ready members)
// and the rest.
func splitPeers(members []cluster.Member, leader string) (whole, others []cluster.Member) {
	for _, m := range members {
		switch {
		case m.Self || !m.Alive || m.Cluster == 0:
		case m.Name == leader:
			whole = slices.Insert(whole, 0, m)
		case m.Ready:
			whole = append(whole, m)
		default:
			others = append(others, m)
		}
	}
	return whole, others
}

// logProgress implements [repair.Progress] with the log index.
type logProgress struct{ *core }

var _ repair.Progress = logProgress{}

func (p logProgress) Begun() uint64 { return p.begun.Load() }

func (p logProgress) Behind(position uint64, _ attune.Key, _ attune.Version) bool {
	return p.applied.Load() < position
}

func (e *Engine) saveState(snap *pb.Snapshot, indexSnap *replica.IndexSnapshot) {
	e.tasks.Go(func() {
		defer indexSnap.Close()
		err := e.writeState(snap.GetMetadata(), snap.GetData()[8:], indexSnap)
		e.post(func() { e.core.stateSaved(err) })
	})
}

// writeState writes a state to disk, for load.
func (e *Engine) writeState(meta *pb.SnapshotMetadata, header []byte, indexSnap *replica.IndexSnapshot) error {
	return e.store.SaveState(meta, func(w io.Writer) error {
		err := disk.WriteHead(w, header)
		if err == nil {
			err = indexSnap.WriteState(e.ctx, w)
		}
		if err != nil || !e.replica.Durable() {
			return err
		}
		// The log may be truncated only after the backend has stored its changes.
		if err := e.replica.Queue().Drain(e.ctx); err != nil {
			return err
		}
		return e.replica.Sync(e.ctx)
	})
}

// until returns the engine's context with a deadline; zero means none.
func (e *Engine) until(deadline time.Time) (context.Context, context.CancelFunc) {
	if deadline.IsZero() {
		return context.WithCancel(e.ctx)
	}
	return context.WithDeadlineCause(e.ctx, deadline, errFetching)
}

// fetchBytes fetches the values that a request's ops depend on, from the backend or a peer.
func (e *Engine) fetchBytes(r *request, wants []wanted) {
	for i := range wants {
		// The request may end meanwhile, and its memory be reused.
		wants[i].key.Text = append([]byte(nil), wants[i].key.Text...)
	}
	var deadline time.Time
	if r.deadline != 0 {
		deadline = e.start.Add(r.deadline)
	}
	ctx, cancel := e.until(deadline)
	e.tasks.Go(func() {
		defer cancel()
		got := make(map[attune.KeyHash]fetched, len(wants))
		for _, w := range wants {
			f := fetched{stored: w.item.Stored}
			it, err := e.replica.Get(ctx, w.key, nil, false)
			switch missing, gone := repair.Missing(err); {
			case missing && it.Stored == w.item.Stored:
				here := err
				var a repair.Answer
				if a, err = e.fetcher.Fetch(ctx, w.key, it); err == nil && a.Value == nil {
					if f.gone, err = a.Sure && gone, unavailable(here, a.Sure); f.gone {
						e.fetcher.Evicted()
					}
				}
				f.value = a.Value
			case missing:
				err = nil // the item has changed: it will be fetched again
				f.stored = 0
			default:
				f.stored, f.value = it.Stored, it.Value
			}
			f.err = err
			got[w.key.Hash] = f
		}
		e.post(func() { e.core.bytesFetched(r, got) })
	})
}

// reclaim deletes records from a durable backend that are no longer in the index. That is safe
// because the index reflects only entries that are in the log on this disk.
func (e *Engine) reclaim() {
	e.replica.Reclaim(e.ctx, e.log, func(context.Context) error { return nil })
}

// awaitRoom implements env.
func (e *Engine) awaitRoom() {
	if e.status.Load() == nil { // the log of the previous run may be long, and there are no clients yet
		e.replica.Queue().AwaitRoom()
	}
}

// behind implements env.
func (e *Engine) behind() bool { return e.replica.Queue().Behind() }

// overloaded implements env.
func (e *Engine) overloaded() bool { return e.replica.Queue().Full() }

// Recover is read repair: it fetches from a peer the exact version of an item that is in the index
// but not in the backend. If no reachable peer has the value, the item is evicted through the log,
// so the miss in c.Res[0] holds on all replicas. It is not evicted while a live member, or the
// local backend, may have the value and does not respond. The call always completes asynchronously.
func (e *Engine) Recover(c *attune.Call, key attune.Key, item attune.Item) bool {
	key.Text = append([]byte(nil), key.Text...)
	e.tasks.Go(func() {
		c.Res[0].Item, c.Err = e.recover(c, key, item)
		c.Done()
	})
	return false
}

// recoverTries is how often a key may change during its read repair.
const recoverTries = 5

func (e *Engine) recover(c *attune.Call, key attune.Key, item attune.Item) (attune.Item, error) {
	ctx, cancel := e.until(c.Deadline)
	defer cancel()
	if e.Due(item.Expires) {
		it, err := e.expire(ctx, c, key, item)
		if missing, _ := repair.Missing(err); !missing {
			return it, err
		}
		item = it
	}
	var caught attune.Version // the version in the index after this replica caught up
	for range recoverTries {
		a, err := e.fetcher.Fetch(ctx, key, item)
		if err != nil {
			return attune.Item{}, err
		}
		if a.Value != nil {
			item.Value = a.Value
			return item, nil
		}
		it, err := e.replica.Get(ctx, key, nil, false)
		missing, _ := repair.Missing(err)
		if !missing {
			return it, err
		}
		if it.Stored != item.Stored { // it was written meanwhile
			item = it
			continue
		}
		if why := unavailable(err, a.Sure); why != nil {
			// Peers that have dropped it may be ahead of this replica.
			if !a.Sure || caught == it.Stored || e.await(c, localCall{kind: kindBarrier}) != nil {
				return attune.Item{}, why
			}
			caught = it.Stored
		} else {
			err := e.await(c, localCall{kind: kindEvict, lost: lost{key.Hash, item.Version}})
			if err != nil {
				return attune.Item{}, fmt.Errorf("an item whose bytes are lost could not be removed: %w", err)
			}
			e.fetcher.Evicted()
		}
		it, err = e.replica.Get(ctx, key, nil, false)
		if missing, _ := repair.Missing(err); !missing {
			return it, err
		}
		item = it
	}
	return attune.Item{}, replica.ErrBusy
}

// await submits a request with the deadline of c, and returns when it is applied locally.
func (e *Engine) await(c *attune.Call, in localCall) error {
	call := &attune.Call{Ctx: c.Ctx, Deadline: c.Deadline}
	for {
		done := make(chan struct{})
		call.Done = func() { close(done) }
		if in.call = call; !e.submit(in) {
			<-done
		}
		if call.Err != nil || in.kind != kindEvict {
			return call.Err
		}
		in.kind = kindSeen // applied by the leader; here it may take a moment more
	}
}

// unavailable returns why a value is unavailable, or nil if it is lost. here is the error of the
// local backend; sure means that all peers have confirmed that they lack the value.
func unavailable(here error, sure bool) error {
	switch {
	case !errors.Is(here, replica.ErrGone):
		return here
	case !sure:
		return repair.ErrSilent
	default:
		return nil
	}
}
