// Package attune has the central types: what a client requests ([Op]), what replicas apply
// ([Change]), what the client receives ([Result]), and the [Item] and [Version] that all three
// refer to.
//
// A consistency level answers two questions: when may a write be acknowledged, and what must a
// replica have applied before it serves a read. And an operation is decided once, by [Op.Decide],
// into a Change that names the version it was decided on; replicas compare versions and never
// decide again. So the log and gossip carry the same Change to the same replica, and every memcache
// command is one pure function.
//
// A command passes these packages:
//
//	controller   reads the socket, calls protocol to make an Op of the bytes
//	consistency  Engine.Write decides the Op and orders the Change,
//	             or Engine.Barrier waits until a read may be served here
//	replica      compares versions, keeps the index entry
//	kvadapter    keeps the bytes
//
// This package is pure: it has no state, starts no goroutine and reads no clock. [Trace] does read the clock, but
// this package has only an alias for it.
package attune
