// Package controller is one controller: it accepts memcache connections and executes their commands
// on an engine and a replica. Package admin, below it, is for operators.
//
// A [Node] connects the parts below. Each is given what it uses: other parts, a function, or the env
// with the settings, the log and the lifetime of the controller. Only commands such as stats go back
// to the node, through an interface with one method.
//
// The node:
//
//	controller.go    opens the parts in order, and closes them in reverse; env.go: what they share
//	config*.go       its configuration; reload.go: what can change while it runs
//	check.go         the settings, without a start; capacity.go: against the limits of the process
//	cluster.go       the peer port; left.go: a controller that was removed from its cluster
//	stats.go         commands about the controller as a whole; metrics.go: its metrics; rusage_*.go: its CPU time
//	stats_shards.go  the same about shards
//	admin.go         the node as package admin sees it; gateway.go, trace.go: commands over HTTP
//
// The server has the connections of clients:
//
//	server.go        their counters, and the drain; accept.go: limits; listen.go: addresses
//	loop_*.go        the I/O of many sessions on one goroutine (epoll); turn_linux.go: its system calls
//	conn.go          the I/O of one session on a goroutine of its own
//	tls.go           clients with TLS; tls_linux.go: on an event loop
//
// A session has the commands of one connection:
//
//	session.go       parse, batch, respond; output.go: responses gathered for one write
//	execute.go       requests to the engine, and their results; counters.go: what is counted
//	read_rule.go     what a port or request demands of a read; read_barrier.go: how that is met
//	split.go         a batch, divided by shard; keyspace_limits.go: the limits of keyspaces
//	budget.go        memory for long batches; allowance.go: for their results
//	queue.go         waiting under overload, for workspace.go: buffers; upload.go: values; admission.go: writes
//
// The shard set finds the shard of a key:
//
//	shard_set.go     one shard, or the keeper of several; gate.go: commands that wait for a cutover
//	shard.go         an engine with its replica and backend; freshness.go: the age of the replica
//	storage.go       backends and data directory; layout.go: which shards are on disk
//
// With several shards:
//
//	keeper.go        the keeper opens and closes replicas as the map of shards says; shard_replicas.go:
//	                 each of them; shard_sweep.go: what they leave in a backend
//	shard_retire.go  replicas that have moved; shard_stop.go: last copies at a stop
//	shard_memory.go  how the replicas share the memory limit
//	shard_health.go  whether the controller is ready
//	shard_report.go  what a keeper reports of its replicas; keyspace_report.go: by keyspace
//	router.go        the router sends commands to their shard; routes.go: its table; remote*.go: to peers
//	placement.go     the planner changes the map; keyspaces.go: its keyspaces; shard_recover.go: without
//	                 a quorum
//	migration.go     a migration moves keys to other shards; copier.go: the copy
//	reshard*.go      the resharder goes from one shard to several, with the same copier and gate
//
// Small parts:
//
//	certificates.go  TLS files and gossip keys; secure.go: TLS at the peer and admin ports
//	login*.go        users, and which commands they may execute
//	oldfleet*.go     memcached servers that this cluster takes over from
//	discovery.go     the list of controllers for clients
//	tracer.go        sampled commands, for an OpenTelemetry collector
//	simulation.go    what a simulation replaces
//	logsample.go     repeated lines of the log
//	salvage.go       the items of a damaged data directory
//
// A request: an event loop (or a conn) reads from the socket to session.space and calls
// session.step. That parses commands into a batch, serves reads from the replica after one barrier,
// passes consecutive writes to the engine in one call, and appends the responses to session.out.
// When no complete command is left, or highWater bytes are gathered, out is written in one system
// call. A client that does not read is not read from.
//
// An engine that responds later keeps the session's attune.Call. The session is parked in the
// middle of its batch, and step returns wantAnswer; Call.Done adds it to the list of its loop and
// wakes that, or its goroutine. The next step continues at the same command. Meanwhile the loop
// serves others: a thousand connections that wait for a quorum cost their buffers, and no
// goroutine. The same happens with values of a backend outside this process: the session requests
// what the replica does not have in memory from a writebehind.Queue, which shares its round trips
// among sessions.
package controller
