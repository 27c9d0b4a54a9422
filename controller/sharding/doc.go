// Package sharding is the control plane of shards: it decides which controllers hold which shards, opens and closes
// the local replicas, and moves keys between shards. It affects the commands of clients only by publishing a
// [route.Table] and by closing the [route.Gate]. It never imports package server.
//
// The shard map, a [placement.Map], is an item of the metadata group: a small Raft group without client keys, which
// every controller replicates.
//
// # A replica moves
//
//  1. planner.go: the planner on the leader of the metadata group collects the reports of all controllers (report.go),
//     and calls [placement.Map.Next]. The new map assigns the replica to a controller that has room for it (room.go),
//     and lists the old assignment as outgoing. The planner stores the map with a compare-and-swap.
//  2. manager.go: each [Manager] reads the map from its replica of the metadata group, and publishes a table with the
//     new holders. It has compared its first map with the settings (check.go).
//  3. replicas.go: the new holder opens an empty replica, records it on disk (layout.go), and gives it a share of the
//     memory and of the backend (memory.go, lending.go). The replica is filling, by a state transfer, and commands are
//     forwarded to other holders. Once it is filled, the Manager publishes a table that has it. life.go has these
//     states and their transitions.
//  4. retire.go: the old replica is handingOver until the assigned replicas serve and have its data. Then it is
//     withdrawn, and leaves the table and the shard's group. Its files are deleted (storage.go), and later its records
//     in the backend (sweep.go).
//  5. The planner sees that in the next report, and drops the outgoing assignment.
//
// Such a move never closes the gate. A migration does, while it copies the last changes, and so does a resharding.
//
// # The other files
//
// A [Set] holds the shards of a controller, whether the cluster has one shard or several:
//
//	set.go         opens the one shard, or the Manager of several
//	common.go      the dependencies of the Manager
//	local.go       lists the open shards, and keeps the counters of closed ones
//	peer_rooms.go  follows the memory and the servers that peers have
//	stop.go        hands over last copies before a stop
//	health.go      whether the controller is ready
//	outage.go      whether it can serve nothing at all
//	operations.go  what operators can do
//	placement.go   the reports of all controllers, by shard and by keyspace
//
// The map also changes for other reasons than a move:
//
//	keyspaces.go  when an operator changes a keyspace
//	matcher.go    which controller is which server of client-hashing; fit.go: which hashing the clients have
//	remove.go     when an operator removes a dead controller
//	recover.go    when an operator declares controllers lost, and shards have no quorum
//	heal.go       when the metadata group has lost its quorum by restarts
//	replaced.go   the dead members that this controller replaces
//
// A cluster with one shard gets its first map:
//
//	reshard.go  the two-phase commit; reshard_coordinator.go: its coordinator, which may begin a migration afterwards
//	adopted.go  the only shard as a replica of shard 1
//
// Keys move to other shards:
//
//	settle.go       waits until such a change may begin
//	inventory.go    collects the limits and the items of all controllers
//	forecast.go     what the change would evict; estimate.go: the same for a dry run
//	migration.go    the steps of a change of a keyspace; migration_protect.go: the items that it must not evict
//	copy_memory.go  makes room for the copies, for migration_memory.go
//	pieces.go       a change that is a series of migrations; pieces_memory.go: how its shards share their room
//	copier.go       copies the items; keytexts.go: their keys; changes.go: the keys that change meanwhile; copier_use.go: the use of the items
package sharding
