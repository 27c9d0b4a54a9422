package session

import (
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/controller/warmfrom"
	"github.com/attunekv/attune/internal/servers/oldfleet"
	"github.com/attunekv/attune/protocol"
)

// moves is what the sessions of a controller know of warm-from.
type moves struct {
	own     atomic.Pointer[warmfrom.Fleet] // nil without warm-from
	ofPeers atomic.Pointer[[]members.Move] // nil unless a peer passes commands
}

// moveView is a session's copy of moves. It changes only while no command of the session is in the cluster.
type moveView struct {
	moves *moves
	old   *warmfrom.Fleet // nil without warm-from
	// lacksPort is set if peers pass the commands of the client's port, and this controller does not. lacksFlush is the same for
	// its flushes, which reach all namespaces if the port has none.
	lacksPort, lacksFlush bool
}

// oldReads tracks a session's lookups in the old fleet, by index in the batch. A miss is looked up
// once, and once more if another controller was about to store the item.
type oldReads struct {
	// asked has a bit for each command that was looked up, and again for each that was looked up a second time.
	asked, again uint32
	// removed has a bit for each of work.Ops whose key existed in the old fleet.
	removed uint32
	// prepared is set when work.Ops may be executed, unless err is set.
	prepared bool
	err      error

	passed    []oldfleet.Request // the next commands, which the old servers have executed
	takenOver *attune.Result     // of the current command, a takeover
}

// skipPassed drops the result of the current command, if the old servers have executed it.
func (o *oldReads) skipPassed(r *protocol.Request) {
	if len(o.passed) > 0 && r.Kind == protocol.Op {
		o.passed = o.passed[1:]
	}
}
