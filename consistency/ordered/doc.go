// Package ordered is the engine of the levels linearizable and sequential: one log of changes,
// replicated by Raft, which every controller applies to its own replica.
//
// The parts:
//
//	engine.go    Engine: Write, Barrier; the goroutine that owns the core
//	open.go      Open: which cluster, which member; bootstrap, joining, restarting
//	core.go      core: one turn, Raft's Ready, applying entries
//	request.go   requests in progress, of clients here or at another controller
//	decide.go    the leader decides ops on replica and overlay; prefix.go: prefix flushes
//	propose.go   changes become log entries; completing their requests
//	forward.go   requests to the leader, by package forward; broken connections
//	messages.go  the frames of a turn: Raft's messages, with responses in them
//	protobuf.go  their encoding
//	lost.go      sending lost messages again; relay.go: a path by a third member
//	read.go      read-index rounds; read_short.go: those of two messages
//	member.go    learners, voters, leaving: one change at a time; lead.go: leader transfer
//	snapshot.go  snapshots of the index for members whose log is too short, states on disk
//	salvage.go   the intact parts of a damaged directory
//	bytes.go     read repair: values from a peer, of exactly one version
//	state.go     the state of a log prefix besides the replica; the log clock
//	origin.go    which leader issued a version
//	trace.go     traces of forwarded requests
//	status.go    metrics and status; logger.go: Raft's logger
//
// A write, on a follower: Engine.Write adds the Call to the inbox and wakes the core's goroutine →
// accept → forward sends all waiting requests to the leader in one frame → there decide finds each
// op's item in the batch, among the changes that are proposed and not applied (the overlay), or in
// the replica; Op.Decide makes a change and a result → propose: one or a few entries for all ops of
// the turn → Raft → apply on every member → the leader, having applied them, responds with the
// result and the log index.
//
// A decision is exact: the leader decides on everything that precedes it in the log, because it
// decides only after an entry of its own term is applied, and drops the overlay when it loses
// leadership. So 256 waiting increments of one key are one record, and a change always holds when
// it is applied (the replica checks that, and counts). A failed condition, such as NOT_STORED, is
// answered like a write, when a later entry is applied.
//
// A read: Engine.Barrier. Linearizable, it joins the next read-index round: at most one is in
// progress per member, under a number that was never used before, and no clock is trusted.
// Sequential, it returns at once if this replica has applied what the session has seen. Then the
// controller reads the replica.
//
// An op that may have been executed is never retried. A request is decided again only if another
// entry took its place in the log, or a controller rejected it that does not lead. Otherwise the
// outcome is unknown at the deadline.
//
// The core has no goroutine, clock or network of its own: see env. So sim_test.go runs whole
// clusters with crashes and partitions from a seed, and checks every history.
//
// A member that restarts without a data directory is a new member, as a Raft id belongs to one
// state for ever. It joins as a learner, copies the data, and replaces its predecessor in one joint
// change.
package ordered
