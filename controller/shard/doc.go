// Package shard executes ops on the local replica of a shard. It knows neither the memcache protocol nor which
// controllers hold which shards.
//
// A [Shard] is an engine with its replica and backend:
//
//	shard.go      Shard, and blocking requests for the controller's own use
//	storage.go    Storage: the backends and the data directory, with which shards are opened
//	freshness.go  the upper bound on the staleness of a replica, and its measurement
//	reserved.go   the keys of the controllers' internal items
//
// An [Executor] executes the ops of one connection in order, and never blocks:
//
//	executor.go          its state, and how it continues after a wait
//	executor_write.go    consecutive writes, in one call to the engine
//	executor_ride.go     reads between writes, in the same call
//	executor_check.go    writes while a proxy fails for some keys, and their values fill the buffer
//	executor_read.go     reads, leases and read repair
//	executor_barrier.go  the barrier that a read needs for its level and its rule; fallback reads
//	executor_fetch.go    values from a backend outside this process, fetched ahead for a pipeline
//	executor_repair.go   the lost values of a pipeline, repaired together
//
// # A write
//
// The executor's caller is a client's session, or a sub-batch of package route. It calls
// [Executor.BeginWrites], [Executor.AddWrite] or [Executor.AddRead] for as long as these accept the next op, and
// [Executor.EndWrites]. [Executor.Write] passes the gathered ops to the engine in one [attune.Call]. The engine replicates
// the writes as its level requires, applies them to the replica, and stores the results in [Scratch].
//
// An engine that responds later keeps the Call, and Write returns false. The caller does other work until the engine
// calls Call.Done, and then calls [Executor.Resume].
//
// # A read
//
// [Executor.Get] passes a barrier of the engine, and then reads the replica directly. Reads that were received together
// share one barrier. At linearizable and sequential, those after a write only wait until the replica has applied it.
// A read that wins a lease continues as a write. If the backend has
// lost the value of a read, the executor asks the engine for a read repair.
//
// If the backend is outside this process, the executor requests the values that the replica does not have in memory
// from a writebehind.Queue, which shares its round trips among connections. After any wait, the caller calls Resume,
// and then Get again with the same op.
package shard
