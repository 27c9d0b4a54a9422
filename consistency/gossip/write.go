package gossip

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/writebehind"
)

// writeWorkers is how many ops of one Write wait for a backend at a time.
const writeWorkers = 8

// builtSize is the size, in bytes, up to which a value that a decision builds needs no allocation of its own.
const builtSize = 4 << 10

// scratch is memory for one op at a time.
type scratch struct {
	read  []byte // the value that a decision is made on
	built []byte // the value that a decision made
}

// Write executes c.Ops. It returns true if c.Res is complete, and otherwise calls c.Done when
// it is. A Value of [kvadapter.Large] bytes or more that takes effect is handed over: the caller
// must never modify it again.
func (e *Engine) Write(c *attune.Call) bool {
	if err := e.o.Disk.Stalled(); err != nil {
		failAll(c, err)
		return true
	}
	if e.replica.Index.Installing() != nil {
		e.running.Go(func() { e.writeAfterInstall(c) })
		return false
	}
	if !e.alone() && e.ctx.Err() != nil { // no peer would get the changes
		failAll(c, core.ErrClosed)
		return true
	}
	if !e.waitsForBackend(c.Ops) && !e.anyFollowsMiss(c.Ops) {
		return e.route(c)
	}
	e.running.Go(func() {
		if e.route(c) {
			c.Done()
		}
	})
	return false
}

// failAll gives all ops of c an error as their result.
func failAll(c *attune.Call, err error) {
	c.Err = nil
	for i := range c.Ops {
		c.Res[i] = attune.Result{Status: attune.Failed, Err: err}
	}
}

// route executes the ops here, or forwards them to the owners of their keys. Its result means the same as Write's.
func (e *Engine) route(c *attune.Call) bool {
	c.Err = nil
	if !e.alone() && !e.owners.AllLocal(c.Ops) {
		return e.owners.Write(c)
	}
	e.execute(c, 0, len(c.Ops))
	return e.alone() || !e.core.AwaitAcks(c)
}

// execute decides and applies c.Ops[from:to] here. Ops on one key are decided in the order given. So are ops on
// different keys, unless they wait for an external backend. A flush is ordered against all other ops. If c's context
// ends before an op is decided, the op has Status Failed and the error of whyNotBegun.
func (e *Engine) execute(c *attune.Call, from, to int) {
	ctx, cancel := e.callContext(c)
	for from < to {
		if c.Ops[from].Verb == attune.Flush {
			c.Res[from] = e.executeFlush(&c.Ops[from])
			from++
			continue
		}
		end := from + 1
		for end < to && c.Ops[end].Verb != attune.Flush {
			end++
		}
		if ops, res := c.Ops[from:end], c.Res[from:end]; len(ops) > 1 && e.waitsForBackend(ops) {
			e.decideConcurrently(ctx, ops, res)
		} else {
			s, at := e.scratches.Get().(*scratch), e.readClock()
			for i := range ops {
				e.decide(ctx, &ops[i], &res[i], s, at)
			}
			e.scratches.Put(s)
		}
		from = end
	}
	cancel()
	if c.Trace != nil {
		c.Trace.Ended("decide", "decided and applied here")
	}
}

// executeFlush flushes all items, or those of a prefix.
func (e *Engine) executeFlush(op *attune.Op) attune.Result {
	if e.clock.Skewed() {
		// A clock that is ahead would invalidate later writes, too.
		return attune.Result{Status: attune.Failed, Err: core.ErrSkewed}
	}
	var err error
	if op.FlushesPrefix() {
		err = e.flushPrefix(op.Key.Text)
	} else {
		err = e.flushAll(op.Exptime)
	}
	if err != nil {
		return attune.Result{Status: attune.Failed, Err: err}
	}
	return attune.Result{Status: attune.Flushed}
}

// decideConcurrently lets ops wait for the backend together, so other clients may see them take effect in any order.
// A key always has the same worker, so the ops on one key keep their order.
func (e *Engine) decideConcurrently(ctx context.Context, ops []attune.Op, res []attune.Result) {
	var workers sync.WaitGroup
	for n := range uint64(writeWorkers) {
		workers.Go(func() {
			s := e.scratches.Get().(*scratch)
			defer e.scratches.Put(s)
			for i := range ops {
				if ops[i].Key.Hash[1]%writeWorkers == n {
					e.decide(ctx, &ops[i], &res[i], s, e.readClock())
				}
			}
		})
	}
	workers.Wait()
}

// moment is one reading of the clock, which serves all ops of a call.
type moment struct {
	unix int64         // milliseconds
	mono time.Duration // since the start of the engine
}

func (e *Engine) readClock() moment {
	mono := e.clock.Mono()
	return moment{e.clock.At(mono), mono}
}

// decide decides and applies one op, and retries until the decision still holds when it is applied. Each retry means
// that another op on the key succeeded, so the loop ends.
func (e *Engine) decide(ctx context.Context, op *attune.Op, res *attune.Result, s *scratch, at moment) {
	bump := op.Verb == attune.Touch || (op.Verb == attune.Get && !op.Mode.Has(attune.NoBump))
	if e.clock.Skewed() {
		*res = attune.Result{Status: attune.Failed, Err: core.ErrSkewed}
		return
	}
	if e.o.Full != nil && op.Verb != attune.Delete {
		if err := e.o.Full(); err != nil {
			*res = attune.Result{Status: attune.Failed, Err: err}
			return
		}
	}
	if op.Mode.Has(attune.Copy) {
		e.clock.Observe(attune.Version(op.Compare))
	}
	if op.Fills() && !e.alone() {
		e.fillIn(ctx, op, res, at)
		return
	}
	for ; ; at = e.readClock() {
		if ctx.Err() != nil {
			// Fail before starting: an abandoned write would lose the item.
			*res = attune.Result{Status: attune.Failed, Err: e.whyNotBegun(ctx)}
			return
		}
		var cur attune.Item
		if !op.Blind() {
			var err error
			cur, err = e.read(ctx, op, bump, s)
			if err != nil {
				*res = attune.Result{Status: attune.Failed, Err: err}
				return
			}
			bump = false // a retry must not count as another use
		}
		if op.Mode.Has(attune.IfCAS) && !e.alone() {
			op = e.core.Unrounded(op, &cur)
		}
		built := s.built
		if op.Mode.Has(attune.WantValue) {
			built = nil // the result may refer to the value long after s is reused
		}
		var c attune.Change
		*res = attune.Result{}
		op.DecideInto(&cur, at.unix, built, &c, res)
		if core.DeletesAbsent(op, res) && !e.alone() {
			c = attune.Change{Key: op.Key, Item: attune.Item{Deleted: true}}
			if !cur.Deleted {
				c.Prior = cur.Version
			}
		}
		if op.Blind() && op.Mode.Has(attune.Copy) {
			// The copy of a migration is no set of a client. If it looked like one, an owner could issue it again over a newer add.
			c.Prior = e.replica.Peek(op.Key, false).Version
		}
		if c.None() {
			return
		}
		if most := e.maxItem.Load(); most > 0 && int64(c.Item.Size) > most {
			// Only an append can exceed the size limit here; memcached gives the same response.
			*res = attune.Result{Status: attune.NotStored}
			return
		}
		if e.apply(ctx, op, &c, state.DecisionOf(op, cur.Live(at.unix)), res, at) {
			if op.Verb == attune.Get && res.Absent && !op.Mode.Has(attune.NoBump) {
				e.replica.Peek(op.Key, true) // an item created by a read counts as read
			}
			return
		}
	}
}

// whyNotBegun returns the error of an op whose context has ended before it was decided. In a cluster, backpressure has
// then taken its time. The error of a timeout would tell the client that the op may have been executed.
func (e *Engine) whyNotBegun(ctx context.Context) error {
	cause := context.Cause(ctx)
	if !e.alone() && errors.Is(cause, e.o.Timeout) {
		return writebehind.ErrBehind
	}
	return cause
}

// fillIn stores an item with the version in op.Compare, which is older than the versions of all writes since the item
// was read. So the item loses to those writes, including those that have not arrived here yet.
func (e *Engine) fillIn(ctx context.Context, op *attune.Op, res *attune.Result, at moment) {
	cur := e.replica.Peek(op.Key, false)
	if cur.Live(at.unix) {
		*res = attune.Result{Status: attune.Exists}
		return
	}
	c := attune.Change{Key: op.Key, Item: attune.Item{
		Value: op.Value, Size: len(op.Value), Flags: op.Flags, Expires: attune.Deadline(op.Exptime, at.unix),
		Version: attune.Version(op.Compare),
	}}
	if !cur.Deleted {
		c.Prior = cur.Version
	}
	*res = attune.Result{Status: attune.Stored, Item: c.Item}
	// As an Add, so that a lack of space does not evict the current item.
	if !e.apply(ctx, &attune.Op{Verb: attune.Add}, &c, state.Blind, res, at) {
		*res = attune.Result{Status: attune.NotFound}
	}
}

// Before returns the version for an item that another system stored, and that is read from now on
// ([attune.Op.Fills]). The version is older than any write that begins later on any member, allowing for the maximum
// clock skew. A controller without a cluster has no such version, and must use a claim instead ([attune.Op.Claims]).
func (e *Engine) Before() attune.Version { return e.core.Before() }

// read gets the item on which op is decided.
func (e *Engine) read(ctx context.Context, op *attune.Op, bump bool, s *scratch) (attune.Item, error) {
	if !op.NeedsValue() {
		return e.peek(ctx, op, bump)
	}
	keep := op.Mode.Has(attune.WantValue) // the value outlives the op, so s will not do
	buf := s.read
	if keep {
		buf = nil
	}
	it, err := e.replica.Get(ctx, op.Key, buf, bump)
	if repairable, missing := repair.Repairable(err); missing || (repairable && !e.alone()) {
		key := attune.Key{Text: append([]byte(nil), op.Key.Text...), Hash: op.Key.Hash}
		return e.recoverItem(ctx, key, it, true)
	}
	if c := cap(it.Value); !keep && c > cap(s.read) && c < kvadapter.Large {
		s.read = it.Value
	}
	return it, err
}

// recoverItem handles an item whose value is missing here. modifies is set if a write is to be decided on that value. It
// returns one of these:
//
//   - the item, with the value from a peer;
//   - the item that has replaced it;
//   - the zero Item, after removing exactly that version, if the value is lost;
//   - an expired Item, without removing anything, while a member that may have the value is out of reach.
func (e *Engine) recoverItem(ctx context.Context, key attune.Key, lost attune.Item, modifies bool) (attune.Item, error) {
	if !e.alone() {
		return e.readRepair(ctx, key, lost, modifies)
	}
	for {
		e.replica.ReportLoss([]attune.Change{{Key: key, Prior: lost.Version}}, false)
		e.evict(key.Hash, lost.Version, e.Now())
		it, err := e.replica.Get(ctx, key, nil, false)
		if !errors.Is(err, replica.ErrMissing) {
			return it, err
		}
		lost = it
	}
}

// commitAlone is [core.Core.Commit] for a controller alone. It takes no mutex of the engine, and waits
// for an external backend, as there is no other copy.
func (e *Engine) commitAlone(ctx context.Context, c *attune.Change, at moment) (applied bool, err error) {
	c.Stamp(e.clock.Next(at.unix, c.Prior))
	applied, err = e.replica.ApplyAt(c, at.mono)
	if applied && err == nil {
		err = e.replica.AwaitStored(ctx, c)
	}
	return applied, err
}

// admit returns why the backend would not store the bytes of c. A member checks that before it
// commits, as it does not wait for its backend.
func (e *Engine) admit(op *attune.Op, c *attune.Change, now int64) error {
	if err := e.replica.Values.Takes(c.Key, c.Item.Size); err != nil {
		if op.Verb == attune.Set && errors.Is(err, kvadapter.ErrTooLarge) {
			e.evict(c.Key.Hash, attune.AnyVersion, now)
		}
		return err
	}
	if e.replica.Queue().Overfull() {
		return writebehind.ErrBehind
	}
	return nil
}

// apply makes a change take effect and finishes its result. It reports
// false if the change must be decided again.
func (e *Engine) apply(ctx context.Context, op *attune.Op, c *attune.Change, d state.Decision, res *attune.Result, at moment) bool {
	h, now := c.Key.Hash, at.unix
	stores := !c.Item.Deleted && c.Item.Stored == 0 // new bytes, not stamped yet
	outOfMemory := stores && (!e.replica.Values.Fits(len(c.Key.Text)+c.Item.Size) || !e.hasCapacity(op, c, now))
	if outOfMemory {
		if op.Verb == attune.Set && !op.Mode.Has(attune.IfCAS) {
			// As in memcached, a failed set removes the old value, and a cas leaves it.
			e.evict(h, attune.AnyVersion, now)
		}
		*res = attune.Result{Status: attune.OutOfMemory}
		return true
	}
	var applied bool
	var err error
	if e.alone() {
		applied, err = e.commitAlone(ctx, c, at)
	} else {
		if stores {
			err = e.admit(op, c, now)
		}
		if err == nil {
			err = e.withinBound(func() (err error) {
				applied, err = e.core.Commit(op, c, d, e.owners.After(h))
				return err
			})
		}
	}
	if !applied && err != nil {
		*res = failedWrite(err)
		return true
	}
	if !applied {
		// The item changed since the decision. Even a blind change cannot count as overwritten:
		// the newer version may come from an add or cas that would have failed after this set.
		// So it is retried with a newer version.
		return false
	}
	switch {
	case c.Item.Deleted:
		// Removal from the index suffices, whatever the backend keeps.
	case err != nil:
		e.evict(h, c.Item.Version, now)
		*res = failedWrite(err)
		return true
	case !stores:
		e.evictFor(c, now) // the entry of a touched item takes more memory
	case !e.evictFor(c, now):
		e.evict(h, c.Item.Version, now)
		*res = attune.Result{Status: attune.OutOfMemory}
		return true
	}
	res.Stamped(c)
	return true
}

// failedWrite is the result of a write whose bytes the backend does not have.
func failedWrite(err error) attune.Result {
	switch {
	case errors.Is(err, kvadapter.ErrTooLarge):
		return attune.Result{Status: attune.TooLarge}
	case errors.Is(err, kvadapter.ErrFull):
		return attune.Result{Status: attune.OutOfMemory}
	default:
		return attune.Result{Status: attune.Failed, Err: err}
	}
}
