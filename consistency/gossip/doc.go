// Package gossip is the engine of the levels causal and eventual, of a cluster or of one
// controller alone. A write is acknowledged when it has taken effect on the controller that
// received it, reads need no barrier, and concurrent writes are resolved by last-writer-wins.
//
// This package decides commands, and has the goroutines and the connections:
//
//	engine.go   Open, Close, and the goroutine that sweeps and flushes
//	write.go    decide and commit; evict.go: eviction; prefix.go: flushing a prefix
//	open.go     joining a cluster; the goroutines that drive the core
//	leave.go    handing the data over, and leaving
//	ready.go    from joining to serving clients
//	salvage.go  the intact parts of a damaged data-dir
//	bound.go    the bound of the clock in the journal
//	members.go  the roster and its files; stopped.go: repeating who has stopped
//	fresh.go    barriers of stronger read levels
//	backend.go  an external backend: backfill, cleaning up, read repair
//	status.go   metrics and status
//
// A controller without a cluster needs only package hlc besides this one. A cluster uses the following packages, each
// of which imports only packages below it in the list:
//
//	sim        simulated clusters of cores, for tests and lab/simulate
//	owner      read-modify-write by the owner of a key
//	core       the state machine of a member: Commit, Step, Tick, Ready; digests, write acknowledgements
//	spread     sending updates, and sending them again
//	reconcile  finding and copying the differences between two members
//	collect    tombstone collection
//	state      version vector, ring of updates, and their delivery in causal order
//	roster     who the members are, and in which state
//	peers      the other members, and what their digests report
//	wire       kinds of frames, and shared encodings
//	hlc        hybrid logical clock: versions, and the time by which items expire
//	sketch     set reconciliation
//	journal    the files in the data-dir
//
// A set passes through Engine.Write, route, execute, decide and apply in write.go. Core.Commit stamps it,
// State.Publish merges it into the replica and appends it to the ring, and the client gets its response. Within a
// millisecond Core.Flush sends it to the peers, which apply it in State.Receive and acknowledge it in their next
// digest. For an incr, Router.Write of package owner sends the op to the owner of the key, which executes it in the
// same way. The response waits until the change has been replicated back.
package gossip
