// Package route takes commands to the replica of their shard, on this controller or on a peer. It learns where shards
// are only from the [Table] that package sharding publishes. A controller with one shard has a table with one entry.
//
// Routing:
//
//	gate.go       Gate: provides the router, and holds commands during a cutover to other shards
//	router.go     Router: holds the current table
//	table.go      Table: the shard of a key, its local replica, and its holders
//	moves.go      when keys have last moved to other shards
//	arrivals.go   how many commands are forwarded, and a sample of their keys
//	position.go   how far a connection has read and written in each shard
//	batch.go      Batch: commands for several shards, or for a remote one
//	sub_batch.go  the commands of a batch for one shard, and the bound on their results
//	old_fleet.go  a sub-batch with warm-from
//
// Forwarding to peers:
//
//	remote.go          the sender, and its retries
//	remote_choice.go   which holder the sender tries first
//	remote_spread.go   linearizable reads at a follower, which go to the leader if that fails
//	remote_serve.go    the receiver
//	remote_wire.go     the format of requests and responses
//	remote_holders.go  deadlines that keep a late request from being executed
//	remote_switch.go   a connection that changes to another replica at causal and eventual
//
// # A set for a shard on a peer
//
//  1. The session enters the gate with [Pass.Enter], and finds the shard of the key with [Table.Number].
//  2. The table has no local replica of it, so the session adds the op to a [Batch], which has one sub-batch for each
//     shard. If all commands are for one local shard, the session needs no Batch: see [Router.BeginLocal].
//  3. [Batch.Start] groups the remote sub-batches by holder, and sends one request to each holder, on a goroutine of
//     its own. [Batch.Step] executes the local sub-batches, and returns false while any sub-batch is unfinished.
//  4. On the holder, [Router.ServeExecute] checks the deadline, executes the ops with a [shard.Executor], and returns
//     the results. It never forwards them again.
//  5. If the op was certainly not executed, the sender tries the other holders until op-timeout. If a write may have
//     been executed, it is not repeated: it fails, and its outcome is unknown.
//  6. The batch calls the session's callback. The session calls Step again and then [Batch.Collect], and responds
//     with [Batch.Result] in the order of its commands.
package route
