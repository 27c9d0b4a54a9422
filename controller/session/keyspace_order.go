package session

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/failure"
)

// The writes of a connection keep their order across keyspaces, although no log orders them: the release of a lock must
// not overtake the write that the lock protects. So commands for different keyspaces run at the same time only if all of them
// are reads. And after a numbered write has failed, other keyspaces wait until the proxy has repeated it, or given it up.

// concurrentOps describes the ops that are placed together. The zero value has none.
type concurrentOps struct {
	space  *placement.Space // the keyspace of the first op
	mixed  bool             // some op is for another keyspace
	writes bool
}

// add adds an op for a keyspace. It returns false if the op must wait for the earlier ones, and c is then of no further use.
func (c *concurrentOps) add(op *attune.Op, space *placement.Space) bool {
	if c.space == nil {
		c.space = space
	}
	c.mixed = c.mixed || (space != c.space && space.Prefix != c.space.Prefix) // see placement.Spaces
	c.writes = c.writes || !shard.OnlyReads(op)
	return !c.mixed || !c.writes
}

// noteFailure is called when op has failed with err.
func (d *dispatcher) noteFailure(op *attune.Op, err error) {
	table := d.gate.Table()
	if !table.HasSeveralKeyspaces() || op.Verb == attune.Flush {
		return
	}
	space := table.Map.Spaces.Of(op.Key.Text)
	if op.Numbered() && d.commands.numbering.Defers {
		d.commands.numbering.deferral.noteFailure(space)
	}
	use := useOf(table, op)
	if err == nil || !isOutage(err) || d.failedShards[use] != nil {
		return
	}
	if d.failedShards == nil {
		d.failedShards = make(map[shardUse]error)
	}
	d.failedShards[use] = err
	if !use.reads && failure.OutcomeOf(err.Error()) == failure.Unknown {
		d.failedShards[use] = failure.Skipped
	}
	if use.reads && !readsNeedQuorum(space, err) {
		return
	}
	// An outage usually hits many shards, and each would cost another op-timeout. Their writes must not get failure.Skipped,
	// which promises the proxy that no later batch executes a write there.
	for _, number := range space.Numbers() {
		if why := d.gate.Router().MissingQuorum(table, number); why != nil {
			d.failedShards[shardUse{number, use.reads}] = why
		}
	}
}

// isOutage reports whether err is likely to fail the next command for its shard, too.
func isOutage(err error) bool {
	kind := failure.Find(err.Error())
	return kind.OfShard() || error(kind) == failure.DiskHangs
}

// readsNeedQuorum reports whether a read that has failed with err shows that its keyspace serves none without a quorum.
func readsNeedQuorum(space *placement.Space, err error) bool {
	kind := error(failure.Find(err.Error()))
	return config.LevelOf(space) == consistency.Linearizable && (kind == failure.NoQuorum || kind == failure.DiskHangs)
}

// failureOfShard returns the error for op if an earlier command of the batch has found its shard down, and else nil. Otherwise
// a pipeline would wait for op-timeout each time that it returns to a keyspace which is down.
func (d *dispatcher) failureOfShard(table *route.Table, op *attune.Op) error {
	if d.failedShards == nil || op.Verb == attune.Flush {
		return nil
	}
	return d.failedShards[useOf(table, op)]
}

// afterFailure returns why an earlier failure keeps op from being executed, or nil.
func (d *dispatcher) afterFailure(op *attune.Op) error {
	table := d.gate.Table()
	if !table.Sharded() {
		return nil
	}
	if err := d.failureOfShard(table, op); err != nil {
		return err
	}
	if op.Numbered() && d.commands.numbering.deferral.defers(table.Map.Spaces.Of(op.Key.Text)) {
		return failure.Deferred
	}
	return nil
}
