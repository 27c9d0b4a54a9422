// Package sharding is the control plane of shards: it decides which controllers hold which shards, opens and closes
// the local replicas, and moves keys between shards. It affects the commands of clients only by publishing a
// [route.Table] and by closing the [route.Gate]. It never imports package server.
//
// The shard map, a [placement.Map], is an item of the metadata group: a small Raft group without client keys, which
// every controller replicates.
//
// A [Set] holds the shards of a controller, whether the cluster has one shard or several:
//
//	set.go      opens the one shard, or the Manager of several
//	admin.go    the operations of the admin API; metrics.go: metrics
//	layout.go   the record of which shards are on disk; storage.go: removal of their files
//
// A [Manager] makes the local replicas match the map:
//
//	manager.go     the reconcile loop, which publishes the routing table; common.go: its dependencies
//	replicas.go    opens and maintains each replica
//	retire.go      closes replicas that have moved; sweep.go: deletes the records that they leave in a backend
//	stop.go        hands over last copies before a stop
//	memory.go      how the replicas share the memory limit; disk_share.go: how they share the size of a backend
//	health.go      whether the controller is ready
//	report.go      what a controller reports of its replicas; keyspace_report.go: the same by keyspace
//
// The planner changes the map:
//
//	planner.go    when controllers join, fail or leave
//	keyspaces.go  when an operator changes a keyspace
//	matcher.go    which controller is which server of client-hashing; fit.go: which hashing the clients have
//	recover.go    when an operator declares controllers lost, and shards have no quorum
//	heal.go       when the metadata group has lost its quorum by restarts
//
// Keys move to other shards:
//
//	migration.go  the steps of a change of a keyspace
//	reshard*.go   the two-phase commit from one shard to several
//	copier.go     copies the items, for migrations and reshardings
//	*_memory.go   makes room for the copies
//
// # A replica moves
//
//  1. The planner on the leader of the metadata group collects the reports of all controllers, and calls
//     [placement.Map.Next]. The new map assigns the replica to another controller, and lists the old assignment as
//     outgoing. The planner stores the map with a compare-and-swap.
//  2. Each Manager reads the map from its replica of the metadata group, and publishes a table with the new holders.
//  3. The Manager of the new holder opens an empty replica, which the engine fills by a state transfer. Meanwhile
//     commands are forwarded to other holders. When the replica is ready, the Manager publishes a table that has it.
//  4. The Manager of the old holder waits until the assigned replicas serve and have its data. Then it removes its
//     replica from the table and from the shard's group, and deletes it.
//  5. The planner sees that in the next report, and drops the outgoing assignment.
//
// Such a move never closes the gate. A migration or a resharding does, while it copies the last changes.
package sharding
