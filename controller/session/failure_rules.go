package session

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
)

// failureRule says how a failure reaches the client of a command.
type failureRule struct {
	failed   report   // the command has failed, and the connection goes on
	stopping farewell // the controller stops
	cutOff   farewell // the controller is cut off, and can serve nothing
}

// The table of failure rules. docs/reference/protocol.md has it for users, and docs/design/server.md names the clients that other
// rules would break.
var (
	multiGetRule  = failureRule{failed: asMiss, stopping: farewell{}, cutOff: farewell{}}
	textReadRule  = failureRule{failed: asError, stopping: farewell{}, cutOff: farewell{alert: true}}
	textWriteRule = failureRule{failed: asError, stopping: farewell{lineEnd: "\r\n"}, cutOff: farewell{lineEnd: "\n", alert: true}}
	noReplyRule   = failureRule{failed: withNextReply, stopping: farewell{postponed: true}, cutOff: farewell{alert: true}}
	otherRule     = failureRule{failed: asError, stopping: farewell{}, cutOff: farewell{}}
)

func failureRuleOf(r *protocol.Request) *failureRule {
	switch {
	case r.Kind != protocol.Op:
		return &otherRule
	case r.QuietWithKey() && shard.OnlyReads(&r.Op):
		return &multiGetRule
	case r.Binary() || r.Meta():
		return &otherRule
	case r.NoReply():
		return &noReplyRule
	case shard.IsRead(&r.Op):
		return &textReadRule
	}
	return &textWriteRule
}

// report is a way to tell a client that its command has failed.
type report uint8

const (
	asError report = iota
	// asMiss sends nothing, also if the command is denied. Dalli would take an error for the end of its multi-get, and the
	// remaining values for the responses to its next commands.
	asMiss
	// withNextReply gives failure.EarlierWrite to the next command that can get an error. Closing the connection would
	// lose the writes that follow. Only a controller that is unfit resets it: further writes would fail there, too, and
	// nothing else makes pymemcache turn to the peers.
	withNextReply
)

// farewell is what a client gets before its connection is reset. The zero value is only the reset.
type farewell struct {
	// lineEnd ends an error line, from which the Go client learns that it may repeat the write. If it is empty, there is
	// no line. pymemcache stays with a server that has sent a complete one, for as long as it can connect.
	lineEnd string
	// alert is set if a TLS connection gets a fatal alert in place of close_notify.
	alert bool
	// postponed is set if the command is executed, as the client takes it for done, and a later one gets the reset.
	postponed bool
}

// isError reports whether a valid command has failed.
func isError(res *attune.Result) bool {
	return res.Status == attune.Failed || res.Status == attune.OutOfMemory
}
