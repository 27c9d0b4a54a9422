// Package gossip is the engine of the levels causal and eventual, of a cluster or of one
// controller alone. A write is acknowledged when it has taken effect on the controller that
// received it, reads need no barrier, and concurrent writes are resolved by last-writer-wins.
//
//	engine.go      Open, Close, and the goroutine that sweeps and flushes
//	write.go       decide and commit; room.go: eviction; prefix.go: flushing a prefix
//	clock.go       hybrid logical clock: versions, and the time by which items expire
//
// The rest is for clusters. Its center is the core, the state machine of one member, without
// goroutines, network and clock:
//
//	core.go        the state; commit: version, number, ring and sketch in one step; tick
//	wire.go        frames; dispatch.go: which part receives them
//	peers.go       members and neighbours
//	ring.go        the newest updates; spread.go: sending them, and sending them again
//	digest.go      acknowledging updates; fresh.go: barriers of stronger read levels
//	skew.go        keeping the clocks together
//	deliver.go     applying updates in order, and after their causes; missing.go: requesting
//	               those that do not arrive
//	reconcile*.go  finding and copying the differences between two members
//	collect*.go    tombstone collection
//	acks.go        writes that wait for other members, or for the disk
//	persist.go     the journal in the data-dir; salvage.go: recovering a damaged one
//	owner.go       read-modify-write by the owner of a key: selecting and reaching it, by
//	               package forward; forward.go: the frames; serve.go: executing ops of others;
//	               needs.go: waiting for the changes that they depend on
//	steady.go      deadlines of ops between controllers
//	doubt.go       writes after an op whose outcome is unknown
//	absence.go     an owner that was suspended or unreachable catches up first
//	handover.go    an owner that stops leaves no op without a response
//	open.go        a core with goroutines and a network: joining a cluster
//	ready.go       from joining to serving clients
//	store.go       an external backend: backfill, cleaning up, read repair
//	status.go      metrics, status; names.go: owner and origin by name; trace.go: tracing
//	simnet.go      simulated clusters; simtime.go: their time; simstore.go: their backends;
//	               simulate.go: attune simulate
//
// Engine and the simulations drive the core alike. Its inputs are commit (a local change), frame (of
// a peer), setMembers and tick; flush sends the pending updates, and all frames leave through env.
// The reconciler and the collector are parts of the core, under its mutex. The owners are a layer
// above it, with goroutines and a mutex of their own.
//
// A set passes Engine.Write, route, execute, decide and apply in write.go; core.commit stamps it,
// merges it into the replica and appends it to the ring; the client gets its response. Within a
// millisecond core.flush sends it to the peers, whose core.deliver applies it and acknowledges it
// in a digest. An incr: owners.write sends it to the owner of the key, which does the same; the
// response waits until the change has been replicated back.
package gossip
