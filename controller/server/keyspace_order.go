package server

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/shard"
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
	c.mixed = c.mixed || space != c.space
	c.writes = c.writes || !shard.OnlyReads(op)
	return !c.mixed || !c.writes
}

// deferral decides which numbered writes of an attempt get failure.Deferred: after a failure, the first write for another
// keyspace, and all later writes. The zero value defers none.
type deferral struct {
	failedIn *placement.Space // the keyspace of the first failure, or nil
	begun    bool
}

// noteFailure is called when a write for a keyspace has failed.
func (d *deferral) noteFailure(space *placement.Space) {
	if !d.defers(space) {
		d.failedIn = space
	}
}

// defers is called for each write in turn, and reports whether it is deferred.
func (d *deferral) defers(space *placement.Space) bool {
	if d.failedIn != nil && d.failedIn.Prefix != space.Prefix { // the map may have been replaced meanwhile
		d.begun = true
	}
	return d.begun
}

// noteFailure is called when op has failed.
func (d *dispatcher) noteFailure(op *attune.Op) {
	if table := d.gate.Table(); op.Numbered() && table.Sharded() {
		d.commands.numbering.deferral.noteFailure(table.Map.Spaces.Of(op.Key.Text))
	}
}

// defers reports whether op must not be executed in this attempt.
func (d *dispatcher) defers(op *attune.Op) bool {
	table := d.gate.Table()
	return op.Numbered() && table.Sharded() && d.commands.numbering.deferral.defers(table.Map.Spaces.Of(op.Key.Text))
}
