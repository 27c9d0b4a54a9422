package session

import (
	"cmp"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
)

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
	several := d.routedBatch != nil // a batch left from an earlier wave has results of later commands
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

// awaitBatch continues the routed batch, and collects its results once its wave has ended.
func (d *dispatcher) awaitBatch() waitKind {
	if !d.routedBatch.Step(d.exec.Turn) {
		return waitBatch
	}
	wave := d.routedBatch.Collect(d.commands.next)
	d.pass.CountWave(wave)
	d.placed = wave.End
	d.disconnect = d.disconnect || wave.Disconnect
	d.expectValues(wave)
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

var errOldFleetCannotExempt = errors.New("not executed: the servers of warm-from cannot exempt a keyspace from flush_all; finish the move first")

// sparesOldKeys reports whether a flush_all of this client reaches the old fleet, and would have to spare some of its keys.
func (d *dispatcher) sparesOldKeys(all placement.Spaces) bool {
	if d.old == nil || !d.old.Namespace().Overlaps(d.client.namespace()) {
		return false
	}
	return all.Under([]byte(d.old.Namespace())).Table().HasExemption()
}

// placeFlush routes the current command, a flush.
func (d *dispatcher) placeFlush(rt *route.Router, all placement.Spaces, op *attune.Op) waitKind {
	if isFlushAll(op) && d.sparesOldKeys(all) {
		d.client.audit("flush_all refused")
		d.rejection = errOldFleetCannotExempt
		d.pass.Exit()
		return waitNothing
	}
	d.client.logFlush(op)
	d.routedBatch = rt.NewBatch(&d.positions, d.exec.Reader, d.exec.Call.Done)
	for part, space := range d.client.flushTargets(op, all) {
		d.routedBatch.AddFlush(space.Numbers(), part)
	}
	return d.startBatch(d.commands.next + 1)
}

// lacksReceipts reports whether the shards that have the keys now may lack receipts of the current numbered write. An earlier
// attempt may have gone to another shard. And the receipts do not cover what a write does at the old fleet. Nor do they
// order a read with the writes of another shard.
//
// The commands up to end are routed together, so one moved key decides for all. It also does for the rest of their round, which
// must not overtake it.
func (d *dispatcher) lacksReceipts(end int) bool {
	sent := d.exec.FirstSent
	if d.old != nil || (d.commands.numbering.Mixed && d.gate.Table().Sharded()) {
		return true
	}
	if !d.gate.AnyKeyMovedSince(sent) {
		return false
	}
	for i := d.commands.next; i < end && !d.commands.numbering.hasMovedKey; i++ {
		r := &d.commands.work.batch[i]
		d.commands.numbering.hasMovedKey = r.Kind == protocol.Op && d.gate.KeyMovedSince(r.Op.Key.Text, sent)
	}
	return d.commands.numbering.hasMovedKey
}
