package session

import (
	"cmp"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/controller/warmfrom"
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
	disconnect bool  // the connection must be closed after this batch: see route.Wave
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

// shardUse is the reads, or else the writes, of a shard. A shard without a quorum may fail only the latter.
type shardUse struct {
	number int
	reads  bool
}

func useOf(table *route.Table, op *attune.Op) shardUse {
	return shardUse{table.Number(&op.Key), shard.OnlyReads(op)}
}
