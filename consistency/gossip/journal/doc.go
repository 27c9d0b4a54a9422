// Package journal manages the data directory of a controller at the causal and eventual levels. With a journal, the
// controller is the same origin of updates after a restart. A journal is a [disk.Log] that also stores an upper bound
// of the clock. The engine defines the contents of states and updates.
//
// At startup, call Open. If [disk.Log.Identity] is known, LoadState and then Replay return everything that was
// appended; otherwise Start begins a new journal. From then on, one goroutine passes each batch of new updates to
// Append. When Outgrown reports true, the engine takes a snapshot of its state, calls Mark, and writes the snapshot
// with Checkpoint while appends continue.
//
// # Rules for the caller
//
// The origin and its sequence numbers continue after a restart. So an update of this origin must be
// appended before a peer receives it or a client is acknowledged. Otherwise its number could be given
// to another update later, which peers would take for a duplicate. The same holds for versions: the
// clock must not issue one above [Journal.Bound].
//
// A state must have everything that was appended before Mark. It may have later updates, which are
// replayed nevertheless, so replaying one twice must have no effect. An engine that applies updates
// before it appends them may call Mark at any time before the snapshot of its state, or at that time.
//
// If a directory is not complete, Identity is unknown, and the controller is a new origin, which copies
// the data of its peers.
//
// # Files
//
// The files are described in package disk. This package defines the following payloads:
//
//	segment   batch   the updates of one Append: uvarint length and bytes of each
//	          bound   8 unix milliseconds
//	state     head    8 position; 8 bound
//
// The position of a state must be the beginning of a record or the end of the last one. The bound in effect is the
// highest one in the state and the segments that follow it.
package journal
