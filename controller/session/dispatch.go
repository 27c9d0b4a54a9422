package session

import (
	"cmp"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/controller/warmfrom"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
)

// dispatcher determines where the commands of a session are executed. In a cluster they pass the gate first. With several
// shards they are then placed: if all are for one local shard, the session executes them itself. Otherwise a routed
// batch executes them, and when it has finished, the session responds in the order of the commands.
type dispatcher struct {
	cluster *cluster.Cluster // nil for a controller alone, whose shard never changes
	gate    *route.Gate
	pass    route.Pass
	old     *warmfrom.Fleet // nil without warm-from

	// The other parts of the session.
	commands *pipeline
	client   *client
	exec     *shard.Executor
	sampler  *sampler

	rejection  error // why the current command is rejected, or nil
	disconnect bool  // the connection must be closed after this batch: see route.Round
	// failedShards has the errors for the rest of the batch, by the shards that have failed in it: see failureOfShard.
	failedShards map[shardUse]error

	// With several shards, the commands before index placed are routed: either all of them go to one local shard,
	// only, or routedBatch has their results.
	placed      int
	only        *shard.Shard
	routedBatch *route.Batch
	positions   route.Positions
	forResults  int // bytes borrowed for the results of routedBatch
	valueSize   int // the expected size of its next values
}

// route returns the shard of key if it is local, and sets the hash of the key if it has none.
func (d *dispatcher) route(key *attune.Key) *shard.Shard {
	if d.only == nil {
		return d.gate.Table().Route(key)
	}
	d.only.SetHash(key)
	return d.only
}

// current returns the shard that executes the current command, unless a routed batch does.
func (d *dispatcher) current() *shard.Shard {
	if d.only != nil {
		return d.only
	}
	return d.gate.Table().Root
}

// OpAt implements [shard.Pipeline], for the commands that the current shard executes.
func (d *dispatcher) OpAt(i int) (op *attune.Op, ok bool) {
	if i >= cmp.Or(d.placed, d.commands.n) {
		return nil, false
	}
	if r := &d.commands.work.batch[i]; r.Kind == protocol.Op {
		return &r.Op, true
	}
	return nil, true
}

// hasCurrent reports whether the current command is already routed or executed.
func (d *dispatcher) hasCurrent() bool {
	if d.cluster == nil {
		return true
	}
	if d.commands.next < d.placed {
		return d.pass.Inside() || d.routedBatch != nil
	}
	return d.pass.Inside() && !d.gate.Table().Sharded()
}

// next passes the current command through the gate and routes it. It returns what the session has to wait for before it
// calls next again.
func (d *dispatcher) next() waitKind {
	if d.routedBatch != nil && d.routedBatch.Running() {
		return d.awaitBatch()
	}
	if d.commands.next < d.placed {
		d.exec.DropFetched() // the keys may be in another shard by now
	}
	d.unplace()
	d.rejection = d.afterFailure(d.commands.currentOp())
	if d.rejection != nil {
		d.pass.Exit()
		return waitNothing
	}
	if d.heldTooLong() {
		d.rejection = failure.Cutover
		d.pass.Exit()
		return waitNothing
	}
	end, state := d.pass.Enter(d, d.commands.next, d.commands.n, d.exec.Call.Done)
	switch state {
	case route.GateRejecting:
		d.rejection = failure.Cutover
		return waitNothing
	case route.GateHolding:
		d.commands.work.held = cmp.Or(d.commands.work.held, d.exec.Turn)
		return waitGate
	}
	if d.commands.currentOp().Numbered() && d.lacksReceipts(end) {
		d.rejection = failure.NoReceipt
		d.pass.Exit()
		return waitNothing
	}
	rt := d.gate.Router()
	table := rt.Table()
	if !table.Sharded() {
		return waitNothing
	}
	timely := d.commands.timelyEnd()
	if timely == d.commands.next {
		d.rejection = failure.Suspended
		d.pass.Exit()
		return waitNothing
	}
	return d.place(rt, table, min(end, timely))
}

// heldTooLong reports whether the gate has held the batch for longer than op-timeout. The client may have given up
// then, and a late write would replace newer ones.
func (d *dispatcher) heldTooLong() bool {
	held, timeout := d.commands.work.held, d.exec.Timeout
	return !held.IsZero() && timeout > 0 && d.exec.Turn.Sub(held) > timeout
}

// place routes the next commands of the batch, up to end, a flush, or a change of the keyspace: see concurrentOps.
func (d *dispatcher) place(rt *route.Router, table *route.Table, end int) waitKind {
	if op := &d.commands.work.batch[d.commands.next].Op; op.Verb == attune.Flush {
		return d.placeFlush(rt, table.Map.Spaces, op)
	}
	d.gate.Arrivals.Note(d.commands.work.batch[d.commands.next].Op.Key.Text, d.exec.Turn)
	number, values := 0, 0
	var together concurrentOps
	several := d.routedBatch != nil // a batch left from an earlier round has results of later commands
	for d.placed = d.commands.next; d.placed < end; d.placed++ {
		r := &d.commands.work.batch[d.placed]
		if r.Kind == protocol.Reply || r.Kind == protocol.Noop || r.Kind == protocol.End {
			continue
		}
		if r.Kind != protocol.Op || r.Op.Verb == attune.Flush {
			break // after quit, for example, later commands must not be executed
		}
		if d.routedBatch.Has(d.placed) {
			continue
		}
		space := table.Map.Spaces.Of(r.Op.Key.Text)
		if !together.add(&r.Op, space) || d.failureOfShard(table, &r.Op) != nil {
			break
		}
		if shard.ReturnsValue(&r.Op) {
			values++
		}
		to := table.NumberIn(space, &r.Op.Key)
		several = several || (number != 0 && number != to)
		number = to
	}
	if sh := table.Local[number]; sh != nil && !several {
		if session, ok := rt.BeginLocal(&d.positions, sh); ok {
			d.only = sh
			d.exec.ExpireBarriers()
			d.exec.Call.Session, d.exec.Now = session, sh.Engine.Now()
			return waitNothing
		}
	}
	if d.routedBatch == nil {
		d.routedBatch = rt.NewBatch(&d.positions, d.exec.Reader, d.exec.Call.Done)
	}
	d.routedBatch.FirstSent = d.exec.FirstSent
	return d.startBatch(d.divide(table, values))
}

// divide adds the placed commands that have no result to the routed batch. values is how many of them return a value.
// It returns the index of the first command whose value exceeds the memory for results, or else d.placed.
func (d *dispatcher) divide(table *route.Table, values int) (end int) {
	admitted, each := d.planResults(values)
	for i := d.commands.next; i < d.placed; i++ {
		r := &d.commands.work.batch[i]
		if r.Kind != protocol.Op || d.routedBatch.Has(i) {
			continue
		}
		bytes := 0
		if shard.ReturnsValue(&r.Op) {
			if admitted == 0 {
				return i
			}
			admitted, bytes = admitted-1, each
		}
		d.routedBatch.Add(i, table.Number(&r.Op.Key), &r.Op, *d.client.rule(r), bytes)
	}
	return d.placed
}

// startBatch starts the routed batch, with the commands before end.
func (d *dispatcher) startBatch(end int) waitKind {
	d.placed = 0
	if d.sampler.tracer != nil {
		if op, number, ops := d.routedBatch.First(); op != nil {
			d.sampler.sample(op, number, d.commands.next, min(ops, end-d.commands.next)) // a flush is one command for many shards
		}
	}
	d.routedBatch.Start(end, d.exec.Call.Trace)
	return d.awaitBatch()
}

// awaitBatch continues the routed batch, and collects its results once its round has ended.
func (d *dispatcher) awaitBatch() waitKind {
	if !d.routedBatch.Step(d.exec.Turn) {
		return waitBatch
	}
	round := d.routedBatch.Collect(d.commands.next)
	d.pass.CountRound(round)
	d.placed = round.End
	d.disconnect = d.disconnect || round.Disconnect
	d.expectValues(round)
	d.repayResults()
	return waitNothing
}

// unplace saves the connection's position and clears the routing state that place set. The routed batch stays if it
// has results of commands that are not answered.
func (d *dispatcher) unplace() {
	if d.only != nil {
		d.gate.Router().EndLocal(&d.positions, d.only, d.exec.Call.Session)
		d.pass.CountLocal(d, d.commands.next+d.commands.unanswered)
		d.only = nil
	}
	if d.routedBatch != nil {
		if !d.routedBatch.ReleaseBefore(d.commands.next) {
			d.routedBatch = nil
		}
		d.repayResults()
	}
	d.placed = 0
}

// forgetShard is called before the session waits for its client, which may take for ever. A shard that moves away
// meanwhile must not stay in memory for it. The remaining commands are routed again in any case.
func (d *dispatcher) forgetShard() {
	d.exec.ForgetShard()
	if d.only != nil {
		d.exec.DropFetched()
		d.unplace()
	}
}

// batchesCostRoundTrips reports whether a longer batch is worth its memory. The batch must not be empty.
func (d *dispatcher) batchesCostRoundTrips() bool {
	if d.cluster == nil || d.old != nil { // oldReads can track only shard.BatchSize commands
		return false
	}
	if table := d.gate.Table(); !table.Sharded() {
		// With one shard, all reads that were received together share a barrier.
		if d.commands.writesEnd == 0 || table.Root.Group == nil {
			return false
		}
	}
	return d.cluster.HasPeers()
}
