package attune

import (
	"context"
	"time"
)

// Session is the state of one connection in an engine. It prevents reads that are older than
// what the connection has seen.
type Session struct {
	// Seen is the newest log index whose effects the connection has seen, by its own write or
	// by a read.
	Seen uint64
	// Anchored is set once Seen was as new as the whole cluster, so that a client that used
	// another controller before does not read older data either.
	Anchored bool
}

// Call is a request to an engine, with its result. A connection reuses one Call, so that
// requests do not allocate.
//
// If an engine cannot respond at once, it keeps the Call and calls Done, once, from a goroutine
// of its own. Until then the Call and everything that its Ops point to belong to the engine,
// which only reads Ops.
type Call struct {
	// Ctx ends when the result is no longer needed.
	Ctx context.Context
	// Deadline is when the engine gives up, with the status Failed; zero means never.
	Deadline time.Time
	// Done is called when the result is available, unless it was available at once. It must not
	// block.
	Done func()

	Session Session
	Ops     []Op
	Res     []Result // of a Write: Res[i] is the result of Ops[i]; of a ReadRepair: Res[0].Item
	Err     error    // of a Barrier or a ReadRepair

	Trace *Trace // records the steps of this Call; nil for nearly all
}
