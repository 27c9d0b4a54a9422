// Package ordered is the engine of the levels linearizable and sequential: one log of changes,
// replicated by Raft, which every controller applies to its own replica.
//
// All decisions are made by the packages below it, which have no goroutine, clock or socket:
//
//	group    the Core: one member of the Raft group, driven by Tick, Step, Submit and Ready
//	machine  applies entries to the replica; on the leader, decides ops
//	rounds   read-index rounds that the groups of a controller share
//	relay    the path of each frame
//	raftlog  the log
//
// This package runs a Core, and does its slow work:
//
//	engine.go    Write, Barrier, Health, Close
//	loop.go      the goroutine that owns the Core, and its inbox
//	deputy.go    deadlines while that goroutine waits for the disk
//	shared.go    the engine in the shared rounds
//	open.go      Open: which cluster, which member; bootstrap, joining, restarting
//	offset.go    the offset of the wall clock, by which downtime is counted
//	transfer.go  state transfer: index and values from a peer; states on disk
//	repair.go    read repair: a value from a peer, of exactly one version
//	admin.go     what operators ask for: leader transfer, leaving, a new cluster
//	forgotten.go a quorum that restarts have cost, and the advice for it
//	restarts.go  what the group does about that by itself
//	leave.go     the wait for peers at a stop
//	salvage.go   the intact parts of a damaged directory
//
// A member that restarts without a data directory is a new member, as a Raft id belongs to one
// state for ever. It joins as a learner, copies the data, and replaces its predecessor in one joint
// change.
package ordered
