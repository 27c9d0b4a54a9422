package session

import (
	"github.com/attunekv/attune/controller/admission"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/keylog"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/controller/top"
	"github.com/attunekv/attune/protocol"
)

// Session processes the commands of one connection, and does no I/O. Its driver reads into the buffer that Space
// returns, calls Received, calls Step until that returns WantInput, and writes what TakeOutput returns. A
// session is used by one goroutine at a time.
//
// If the engine responds asynchronously, Step returns in the middle of the batch. The next call continues at the same
// command, and finds the engine's response in the session: no state is kept on the stack.
type Session struct {
	env       *env.Env
	inspector Inspector
	outage    *outage
	clock     *announcedClock
	conf      *config.Config // the settings for the current step
	counts    *Stripe
	tally     tally

	pipeline // its commands, from input to output
	client   client
	parser   protocol.Parser
	ticket   admission.Ticket
	dispatch dispatcher
	exec     shard.Executor // its Call.Done continues the session after any kind of wait
	pending  waitKind
	sampler  sampler
	observing
	moveView

	interrupt func() // closes the connection; any goroutine may call it
	closing   bool
	// offersLogin is set while the next command may be the login of a client that needs none.
	offersLogin bool
	// becomesTrunk is set with closing if the connection stays open: see EndAsTrunk.
	becomesTrunk bool
	dismissal    *dismissal // nil unless the client is dismissed
	// owesError is set if a write with noreply has failed, and no response has said so yet: see withNextReply.
	owesError bool
	leaving   bool // see Dismiss
	// detached produces the long response for which Step has returned WantDetach.
	detached func(emit func(line []byte) error) error
	follows  bool // the detached response is endless: see Inspection.Follow
	// outlastsInput is set if that response is a watch: see Inspection.OutlastInput.
	outlastsInput bool
}

// dismissal ends a connection after the current batch.
type dismissal struct {
	line []byte // the last output; it may be empty
	// alert is set if a TLS connection gets a fatal alert in place of close_notify.
	alert bool
}

// observing is the state with which a session reports its commands to attune top and to the key log.
type observing struct {
	monitor *top.Monitor
	stripe  int
	probe   top.Probe

	keylog     *keylog.Log
	logs       bool   // keylog is active
	connection uint64 // the connection's id in `stats conns`; 0 without a connection
}
