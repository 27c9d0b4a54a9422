// Package controller is one controller: it accepts memcache connections and executes their commands on the replicas
// of shards, here or on its peers.
//
// A [Node] connects the packages below this one, opens and closes them, and reports on them. Each part receives only
// what it uses: other parts, a function, or the env with the settings, the log and the lifetime of the controller. The
// only client commands that reach the Node are commands about the controller as a whole, such as stats, which arrive
// through a [session.Inspector].
//
//	controller.go  opens the parts in order, and closes them in reverse
//	config.go      the configuration; reload.go: changes to it while the node runs
//	oldfleet.go    the setting warm-from, at the start and in a reload
//	start_over.go  the end of a node whose cluster has ended
//	check.go       checks the settings without starting a node
//	cluster.go     the peer port; left.go: a controller that was removed from its cluster
//	degradation.go steps aside while a disk is full or hangs
//	admin.go       the node as package admin sees it
//	inspect.go     commands about the controller as a whole; dump.go: lists of keys
//	stats*.go      the stats command; rusage_*.go: the CPU time of the process
//	discovery.go   the list of controllers for clients
//	members.go     the same for proxies
//	salvage.go     recovers the items of a damaged data directory
//	top.go         the monitor of attune top; keylog.go: the commands watch and stats detail
//
// # Packages
//
// Each package imports only packages that come after it in this list:
//
//	admin     the HTTP API and the web page for operators
//	describe  fills the status of the controller
//	server    listeners, event loops and TLS: the I/O of clients
//	session   what the commands of a connection do
//	login     checks the passwords of clients
//	sharding  the control plane: the shard map, local replicas, migrations and resharding
//	route     the gate, the routing table, batches for several shards, and forwarding to peers
//	warmfrom  takeover from running memcached servers
//	shard     an engine with its replica and backend, and an executor of ops that knows no protocol
//	top       samples of commands and items, for attune top
//	keylog    the commands watch and stats detail
//	peers     JSON calls between controllers, among them the one for a status
//	env       what all parts share: settings in use, log, lifetime, memory budget, certificates, traces
//	config    the settings, and their validation
//	readrule  what a port or a request demands of a read
//
// Packages server and session never import sharding, nor the reverse: it affects commands only by publishing routing tables
// and by closing the gate. Package backendcheck, which shard uses, finds setups of servers with fewer copies than they
// seem to have. Package enginetest is for tests only.
//
// # The path of a sharded set
//
//  1. server: An event loop reads from the socket and calls [session.Session.Step], which parses the command.
//  2. route: The session passes the [route.Gate], and looks up the shard of the key in the [route.Table].
//  3. route: If the batch is for one local shard, the session executes it itself. Otherwise a [route.Batch] divides
//     it by shard, and forwards each remote part to a holder, where [route.Router.ServeExecute] receives it.
//  4. shard: On the controller with the replica, [shard.Executor.Write] passes consecutive writes to the engine in
//     one call.
//  5. consistency: The engine replicates the write as the level of the keyspace requires, and applies it to the
//     replica, which stores the value in its backend. Meanwhile the session is parked, and its loop serves other
//     connections.
//  6. server: The result, from the engine or in the holder's response, wakes the session. It appends STORED to its
//     output, and the loop writes that to the socket.
//
// The package comments of server, session, route and shard describe these steps in detail.
package controller
