// Package pressure has the terms in which an engine reports how many more writes it can take. Package admission decides
// from these reports who waits.
package pressure

import "math"

// Reason is what a command waits for.
type Reason uint8

// The reasons. Engines report all but Memory.
const (
	Quorum     Reason = iota // a majority has yet to commit earlier writes
	Peer                     // a peer has yet to acknowledge or to execute earlier writes
	Backend                  // a backend, here or at a peer, has yet to store earlier writes
	Tombstones               // tombstones have used up their memory, and have yet to be collected
	Memory                   // other connections have the buffers for commands or for large values

	// Reasons is the number of reasons.
	Reasons
)

// String returns the name of the reason in metrics.
func (r Reason) String() string {
	return [Reasons]string{"quorum", "peer", "backend", "tombstones", "memory"}[r]
}

// Unlimited is the number of bytes in a Room that has no limit.
const Unlimited = math.MaxInt64

// Room is the report of one shard.
type Room struct {
	// Bytes is the size of the further writes that the shard can take now. At 0 or less, writes should wait.
	Bytes int64
	// Reason is what limits the shard most.
	Reason Reason
	// Critical is set if the room is exceeded so far that the engine will soon reject writes.
	Critical bool
}
