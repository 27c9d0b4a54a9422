package cluster

// These constants define the id of a replica. A controller that gives a shard up and receives it again has lost the
// writes that its previous replica acknowledged, so the new replica needs another id. Its incarnation number is part of
// that id.
const (
	incarnationShift = 48
	maxIncarnation   = 1<<15 - 1
	shortMask        = 1<<incarnationShift - 1
)

// Adopted stands for the incarnation of a replica that began as the only shard. Its [ReplicaID] is the id of its controller.
const Adopted = maxIncarnation + 1

// adoptedShard is the number that the only shard gets.
const adoptedShard = 1

// metadataShard is the number of the metadata group's Bus.
const metadataShard = 1<<16 - 1

// ReplicaID returns the id of a controller's replica in an incarnation, counted from 1.
func ReplicaID(controller uint64, incarnation uint16) uint64 {
	if incarnation == Adopted {
		return controller
	}
	return uint64(incarnation)<<incarnationShift | controller&shortMask
}

// IncarnationOf returns the incarnation in the id of a replica. That of an [Adopted] replica has none.
func IncarnationOf(replicaID uint64) uint16 { return uint16(replicaID >> incarnationShift) }

// HasReplica reports whether a replica belongs to the controller with an id. With one shard, the two ids are equal.
func HasReplica(controller, replica uint64) bool {
	return ReplicaID(controller, IncarnationOf(replica)) == replica
}
