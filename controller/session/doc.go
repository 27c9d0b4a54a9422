// Package session decides what the commands of one connection do: it parses them, has them executed, and gathers the responses.
// It does no I/O, and reaches shards only through a [route.Gate]. Commands that concern the whole controller, such as
// stats, go to an [Inspector].
//
// # A request
//
// A driver, usually an event loop of package server, gets a [Session] from [Shared.Open]. It reads into Space, and calls Received
// and [Session.Step], which parses commands into a batch. In a cluster, the commands then pass the gate. If all are for one local
// shard, the session's [shard.Executor] serves reads from the replica after one barrier, and passes consecutive writes to the
// engine in one call. Otherwise a [route.Batch] executes them. The responses are gathered in the order of the commands. Step
// returns a [Want], which tells the driver to write them, to read, or to wait.
//
// If an engine, a backend or a peer responds later, Step returns [WantAnswer] in the middle of the batch. After Conn.Answered,
// the next Step continues at the same command. So a session has no goroutine of its own. Work that may block is left for
// [Session.Stream], which the driver calls outside its loop.
//
// # Files
//
//	session.go     the state of a session; open.go, close.go: its beginning and end; configure.go: settings and revoked logins
//	shared.go      what all sessions have in common; totals.go: their statistics
//	step.go        the main loop
//	parse.go       input to a batch of commands; upload.go: large values; borrow.go: long batches
//	login.go       the command that logs in; first_set.go: a login that looks like a set
//	admission.go   the writes of a batch, for its [admission.Ticket]
//	execute.go     execution of ops; control.go: of other commands; inspect.go: those for the Inspector
//	pass.go        commands that the old fleet executes, before the takeover
//	warmfrom.go    misses and writes while there is an old fleet
//	respond.go     results to responses; long_response.go: those that are sent while they are produced
//	failures.go    how a failure reaches the client; dismiss.go: when its connection is reset
//	observe.go     attune top
//	prefetch.go    the memory that the next commands of several sessions need
//	socketless.go  sessions without a connection; http.go: for the HTTP gateway; trace.go: for an operator
//
// These parts do not refer to the session:
//
//	pipeline.go       input, batch and output, and their memory; workspace.go, output.go: the buffers
//	late.go           input that has waited while the process was stopped
//	client.go         the client; restrict.go: which commands it may execute
//	flush.go          what its flushes cover; keyspace_limits.go: the limits of keyspaces
//	dispatcher.go     where commands are executed; results.go: memory for the results
//	dispatch.go       the gate, and the choice between a local shard and a route.Batch; keyspace_order.go: order across keyspaces
//	numbering.go      the numbers by which a proxy can repeat writes
//	failure_rules.go  what each kind of command gets if it fails; outage.go: since when no write can be executed
//	old_fleet.go      what is known of warm-from
//	wait.go           what a session can wait for
//	counters.go       the counters of commands; sample.go: which commands are traced
package session
