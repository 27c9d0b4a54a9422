package wire

// Controllers exchange frames, calls and streams, each with a kind. The three are dispatched separately, so a call and
// a stream may have the same number. Releases depend on the numbers: none changes, and none is used again. Numbers
// below 16 belong to package cluster.

// Between the members of a Raft group.
const (
	FrameRaft       byte = 16 // Raft messages, each as a length and a protobuf
	FrameForward    byte = 17 // requests for the leader
	FrameAnswer     byte = 18 // the leader's responses to forwarded requests
	FrameFull       byte = 19 // a learner has all data and requests promotion
	FrameLeave      byte = 20 // a member requests its removal
	FrameLeft       byte = 21 // the removal is done
	FrameSnapFailed byte = 22 // a snapshot could not be fetched
	FrameRelayed    byte = 23 // a frame that a third member relays
	FrameUnheard    byte = 24 // inside a relayed frame: the sender receives no direct frames
	FrameAsk        byte = 25 // queries the outcome of requests
	FrameQuestion   byte = 26 // requests a round of read indexes, for all shards of two controllers
	FrameResponse   byte = 27 // the result of that round; both use the connection of any of these shards
	FrameLease      byte = 28 // requests, grants or returns a read lease

	CallJoin    byte = 32 // a controller requests to become a member
	StreamIndex byte = 33 // the index of an announced snapshot
	StreamData  byte = 34 // all values
	StreamRelay byte = 35 // a StreamIndex or StreamData that is relayed from a third member
	CallApplied byte = 36 // the position up to which a member has applied the log
	CallLogEnd  byte = 37 // the term and the index of the newest entry of a member
	CallLeaving byte = 38 // whether a member is about to be removed
)

// For read repair and backfill, at all levels. The number 48 is retired.
const (
	StreamKeys   byte = 49 // all keys whose values a controller has
	StreamValues byte = 50 // the values of given keys
	CallFetch    byte = 51 // requests one value, or asks whether the backend has certain values
	CallVotes    byte = 52 // asks why values are missing, by the hashes of their keys
	// CallTakeOver has the receiver fetch the values that it lacks from the sender, which is leaving. The request 1 asks the
	// gossip engine to check all its keys, and spares the ordered engine that check.
	CallTakeOver byte = 87
	CallProgress byte = 88 // how much work the receiver has done for which the sender, which is leaving, waits
)

// Between replicas that gossip. The number 74 is retired.
const (
	GossipUpdates byte = 64 // this and the kinds through GossipStopped are frames
	GossipDigest  byte = 65
	GossipCells   byte = 66 // a reconciliation requests cells of the sketch
	GossipCellsOf byte = 67 // the requested cells
	GossipWant    byte = 68 // a reconciliation requests records
	GossipRecords byte = 69 // the requested records
	GossipGC      byte = 70 // a step of tombstone collection
	GossipForward byte = 71 // ops for the owner of their keys
	GossipAnswer  byte = 72 // the results of forwarded ops
	GossipFull    byte = 73 // requests a whole digest
	GossipTrace   byte = 75 // the next GossipForward has ops that are traced
	GossipMissing byte = 76 // requests the updates in gaps
	GossipStopped byte = 89 // the members that have stopped with their data

	CallHello   byte = 77 // which cluster a member belongs to
	StreamBytes byte = 77 // the values of a replica
	CallOwners  byte = 78 // which members a replica considers owners
	CallVector  byte = 86 // the version vector of a replica
)

// For eviction, at all levels.
const (
	FrameReads byte = 96 // keys that were read
	StreamUse  byte = 96 // how much all keys are used
)

// Between controllers themselves, and not their replicas. The numbers 130, 132, 135, 139, 142 and 143 are retired.
const (
	CallExplain  byte = 128 // a controller's state of a key, as JSON
	StreamShards byte = 128 // a listing of some shards
	CallExecute  byte = 129 // commands for shards of the receiver
	CallRename   byte = 131 // makes the receiver continue as a new cluster
	CallReshard  byte = 133 // a step of a resharding
	CallSwitch   byte = 134 // whether a client connection may switch to the receiver's replicas
	CallSample   byte = 136 // keys that clients have recently sent to the receiver
	CallShares   byte = 137 // whether the receiver uses the same backend servers
	CallTop      byte = 140 // the receiver's samples for attune top
	CallAccesses byte = 141 // accesses to sampled keys, for the controller that estimates the miss ratio curves
	CallStatus   byte = 144 // sections of the receiver's status
	CallForget   byte = 145 // the receiver stops counting a member that does not run
	CallOldFleet byte = 146 // a step of the takeover from the servers of warm-from
)
