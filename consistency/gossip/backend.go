package gossip

import (
	"bytes"
	"context"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/gossip/owner"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
)

// reclaim deletes the records of a durable backend that the index does not refer to.
func (e *Engine) reclaim() { e.replica.Values.Reclaim(e.ctx, e.log, e.core.Journaled) }

// backfill fetches the values that a joining member needs before it serves.
func (e *Engine) backfill() {
	a := repair.Arrival{Reconciled: true, Returned: e.returned, Sharded: e.sharded(), Stream: wire.StreamBytes, Sources: e.sources}
	_ = e.backfiller.Fill(e.ctx, a) // it fails only during Close
}

// sources is [repair.Arrival.Sources]. With shards, a controller that is ready may still be copying this one.
func (e *Engine) sources() (ready []members.Member) {
	if !e.sharded() {
		return e.others()
	}
	for _, p := range e.core.Status().Peers {
		if p.Ready {
			ready = append(ready, members.Member{Name: p.Name, ID: p.ID})
		}
	}
	return ready
}

// keepFilled runs the backfill once the initial sync is complete.
func (e *Engine) keepFilled() {
	select {
	case <-e.ready:
		e.backfiller.Run(e.ctx, wire.StreamBytes, e.fetcher, e.removeAll)
	case <-e.ctx.Done():
	}
}

// repairLag is the replication lag that read repair waits for.
const repairLag = 500 * time.Millisecond

// readRepair is recoverItem in a cluster: it acts on the [repair.Verdict].
func (e *Engine) readRepair(ctx context.Context, key attune.Key, it attune.Item, modifies bool) (attune.Item, error) {
	for began := time.Now(); it.Live(e.Now()); {
		current, verdict, err := e.fetcher.Repair(ctx, key, it)
		switch {
		case err != nil, verdict == repair.Found:
			return current, err
		case verdict == repair.Late && modifies:
			return attune.Item{}, repair.ErrSilent
		case verdict == repair.Late, verdict == repair.Unreachable:
			e.replica.ObserveMiss(key.Hash, current.Version)
			return absent(current), nil
		case verdict == repair.Lost && e.core.Evict(attune.Key{Hash: key.Hash}, current.Version):
			return attune.Item{}, nil
		case time.Since(began) > repairLag: // a miss could deny a client its own write, which a newer one has replaced
			return attune.Item{}, failure.CatchingUp
		case !sleep.For(ctx, time.Millisecond):
			return attune.Item{}, context.Cause(ctx)
		}
		it = current
	}
	return absent(it), nil
}

// followsMiss reports whether op depends on an item that a client may just have read as a miss. A delete does not, as it
// must remove the copies of the peers in any case.
func (e *Engine) followsMiss(op *attune.Op) bool {
	return e.fetcher != nil && !op.Blind() && op.Verb != attune.Delete && e.fetcher.MayHaveMissed(op.Key.Hash)
}

// anyFollowsMiss reports whether followsMiss holds for one of ops, which then waits for peers.
func (e *Engine) anyFollowsMiss(ops []attune.Op) bool {
	for i := range ops {
		if e.followsMiss(&ops[i]) {
			return true
		}
	}
	return false
}

// peek returns the item for an op that needs no value. After a miss the item counts as absent, for as long as another read
// would miss it, too.
func (e *Engine) peek(ctx context.Context, op *attune.Op, bump bool) (attune.Item, error) {
	it := e.replica.Peek(op.Key, bump)
	if !e.followsMiss(op) || !it.Live(e.Now()) {
		return it, nil
	}
	read, err := e.readRepair(ctx, attune.Key{Text: bytes.Clone(op.Key.Text), Hash: op.Key.Hash}, it, false)
	if err == nil && !read.Live(e.Now()) {
		return read, nil
	}
	return e.replica.Peek(op.Key, false), context.Cause(ctx)
}

// absent is an item that counts as missing, but has a version: a write that is decided on it
// replaces exactly that version, and a read is a miss.
func absent(it attune.Item) attune.Item { return attune.Item{Version: it.Version, Expires: 1} }

// census is [repair.Peers].
func (e *Engine) census() (live []members.Member, absent int) {
	now := e.listing()
	absent = e.Roster().AbsentHolders(now, e.core.Expelled)
	if e.mayHaveUnknownPeers() {
		absent = max(absent, 1)
	}
	return ranked(now.Members), absent
}

// keyProgress reports a replica's progress per key.
type keyProgress struct{ r *replica.Replica }

var _ repair.Progress = keyProgress{}

// Begun returns 0, as changes have no total order.
func (keyProgress) Begun() uint64 { return 0 }

// Behind reports whether version v of a key may still arrive at this replica.
func (p keyProgress) Behind(_ uint64, key attune.Key, v attune.Version) bool {
	return !owner.Passed(p.r, key.Hash, index.MarkOf(v, false))
}
