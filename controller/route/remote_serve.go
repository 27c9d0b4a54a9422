package route

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/controller/warmfrom"
	"github.com/attunekv/attune/internal/transport/wire"
)

// executeLimit bounds a request, in bytes. A command that exceeds the input buffer is a batch of its own.
const executeLimit = config.MaxMaxItemSize + 1<<20

// shardResponse is the outcome of ServeExecute for one shard of a request.
type shardResponse struct {
	sub     *subBatch // nil if nothing is executed
	refusal uint64    // the status to respond with if sub is nil
}

// ServeExecute executes commands that a peer has forwarded for local shards, and returns the response. It handles
// wire.CallExecute, whose format is in remote_wire.go. It returns [ErrBadRequest] for a malformed request, and
// failure.Timeout if ctx ends first.
func (rt *Router) ServeExecute(ctx context.Context, from uint64, request []byte) ([]byte, error) {
	rt.executing.Add(1)
	defer rt.executing.Add(-1)
	r := wire.Reader{Rest: request}
	deadline, verdict := rt.peers.admit(&r)
	switch {
	case r.Bad:
		return nil, ErrBadRequest
	case rt.env.Draining.Load() && from != rt.id: // its own clients have no other holder of a local shard
		return rt.peers.appendVerdict(nil, verdictStopping), nil
	case verdict != verdictExecuted:
		return rt.peers.appendVerdict(nil, verdict), nil
	}
	bounded := len(r.Rest) > 0 && r.Rest[0] == boundedMark
	if bounded {
		r.U8()
	}
	table, batch := rt.Table(), rt.newBlockingBatch()
	defer batch.ticket.Close()
	var shards []shardResponse
	var q shardRequest
	for len(r.Rest) > 0 {
		if !q.read(&r, bounded) {
			return nil, ErrBadRequest
		}
		if sh := table.Here(q.number); sh != nil && sh.Gossips() { // the other levels copy values into their log
			q.makeRetainable(len(request))
		}
		shards = append(shards, rt.accept(ctx, table, batch.Batch, &q, deadline))
	}
	if err := batch.admit(ctx, deadline); err != nil {
		return nil, err
	}
	late := !deadline.IsZero() && time.Now().After(deadline)
	moved := func(sub *subBatch) bool { return rt.Table().Here(sub.number) != sub.local }
	if late || slices.ContainsFunc(batch.subs, moved) { // the sender may try another holder
		batch.release()
		return rt.peers.appendVerdict(nil, verdictLate), nil
	}
	if err := batch.wait(ctx); err != nil {
		return nil, err
	}
	response := rt.peers.appendVerdict(make([]byte, 0, responseSize(shards)), verdictExecuted)
	for _, sh := range shards {
		if sh.sub == nil {
			response = appendRefusal(response, sh.refusal)
		} else {
			response = sh.sub.appendResults(response, bounded)
		}
	}
	batch.release()
	return response, nil
}

// accept adds one shard of a request to a batch, if this controller may execute it.
func (rt *Router) accept(ctx context.Context, table *Table, batch *Batch, q *shardRequest, deadline time.Time) shardResponse {
	sh := table.Here(q.number)
	if sh == nil || table.migrated(sh, q.ops) || warmfrom.Pending(rt.env, table.Root) || rt.leavesToPeer(table, q) {
		return shardResponse{refusal: statusNotLocal}
	}
	if previous := q.session.Seen; sh.Gossips() && previous != 0 && !rt.catchUp(ctx, sh, previous, math.MaxInt64) {
		return shardResponse{refusal: statusNotCaughtUp}
	}
	sub := batch.addSub(q.number, position{Session: q.session})
	for i := range q.ops {
		sub.add(&q.ops[i], q.rules[i])
	}
	sub.local, sub.exec.Deadline, sub.allowance = sh, deadline, q.allowance
	return shardResponse{sub: sub}
}

// leavesToPeer reports whether a request has writes for which this disk is too full or too slow, and another holder can
// execute them.
func (rt *Router) leavesToPeer(table *Table, q *shardRequest) bool {
	if table.Here(q.number).Disk.Err() == nil && !rt.c.SlowerThanPeers() {
		return false
	}
	writes := func(op attune.Op) bool { return !shard.OnlyReads(&op) }
	takesWrites := func(id uint64) bool {
		m, _ := rt.c.Member(id)
		return m.Ready && !m.DiskFull && !m.Self
	}
	return slices.ContainsFunc(q.ops, writes) && slices.ContainsFunc(table.holders[q.number-1], takesWrites)
}

// responseSize estimates the bytes of a response.
func responseSize(shards []shardResponse) int {
	size := headerBytes
	for _, sh := range shards {
		if sh.sub != nil {
			size += sh.sub.resultBytes()
		}
	}
	return size
}
