// Package consistency defines the consistency levels: the [Level], and the [Engine] that implements
// one.
//
// A level answers two questions: when may a write be acknowledged, and what must this controller's
// replica have applied before it serves a read.
//
//	             a write is acknowledged when          a read waits for
//	eventual     it took effect here                   nothing
//	causal       the same, and it is queued to peers   nothing: a connection stays on one
//	             with its dependencies                 replica, which only moves forward
//	sequential   a quorum has it and it is applied     this connection's own writes, and the
//	             where it was decided                  newest it has seen; at first also a
//	                                                   read index, if one is available soon
//	linearizable the same                              a read index confirmed after it began
//
// [Open] implements linearizable and sequential by package ordered, in one log; they differ in how
// reads are served, so controllers of both can be in one cluster. It implements causal and eventual
// by package gossip.
//
// A write: the controller passes the pipelined ops of a connection to Engine.Write. The engine
// decides each op on the item in the replica, or has another controller decide it, stamps the
// change with a version, applies it, and stores the results. A read: Engine.Barrier, then the
// replica itself. A read that may change the item goes through Write, and one that finds its bytes
// dropped (replica.ErrMissing) through ReadRepair. An engine that waits for other controllers completes the
// Call later, so that a waiting connection costs no goroutine: see [Engine].
//
// [Group] is the additional interface of quorum-based engines: the leader, the position in the log,
// and continuing without a quorum.
//
// The engines do not import this package, so that Open can import them: open.go has an adapter for
// each engine, which implements [Engine].
package consistency
