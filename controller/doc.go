// Package controller is one controller: it accepts memcache connections and executes their commands
// on an engine and a replica. Package admin, below it, is for operators.
//
//	controller.go    Node: opens its parts in order, and closes them in reverse
//	config*.go       its configuration; reload.go: what can change while it runs
//	accept.go        connections of clients, up to the limits
//	session.go       the commands of one connection: parse, batch, respond
//	execute.go       requests to the engine, and their results
//	loop_linux.go    the I/O of many sessions on one goroutine (epoll); turn_linux.go: its system calls
//	conn.go          the I/O of one session on a goroutine of its own
//	output.go        responses gathered for one write
//	tls.go           clients with TLS; tls_linux.go: on an event loop
//	certificates.go  TLS files of all ports; secure.go: how the other ports speak TLS
//	login.go         users, and which commands they may execute
//	counters.go      what sessions count; stats.go, metrics.go: their output
//	tracer.go        sampled commands, for an OpenTelemetry collector; trace.go: one for an operator
//	logsample.go     repeated lines of the log
//	cluster.go       the peer port; discovery.go: the list of controllers for clients
//	shard.go         an engine with its replica and backend; layout.go: which of them are on disk
//	shards.go        the keeper of several shards; shard_*.go: its replicas, reports, recovery and cleanup
//	placement.go     changes of the map of shards; routes.go: which shard has a key
//	split.go         a batch, divided by shard; remote*.go: its parts for other controllers
//	reshard.go       from one shard to several; reshard_coordinator.go: its coordinator
//	keyspaces.go     changes of their table; keyspace_*.go: their limits and reports
//	migration.go     keys move to other shards; copier.go: the copy; gate.go: held commands
//	read_rule.go     what a port or request demands of a read; read_barrier.go: how that is met
//	freshness.go     the age of replicas
//	gateway.go       commands over HTTP
//	fleet.go         servers of a backend
//	oldfleet.go      memcached servers that this cluster takes over from; oldfleet_session.go: their sessions
//	left.go          a controller that was removed from its cluster
//	salvage.go       the items of a damaged data directory
//	admin.go         the controller as package admin sees it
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
